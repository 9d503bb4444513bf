// A WASI module that runs the steps of `test-programs.ts`, which are given as its arguments, and a
// few more that only WebAssembly tests need. Rebuild it with scripts/build-test-module.sh.
#include <dirent.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static char buffer[60000];

static void write_all(int fd, const char *bytes, long length) {
  while (length > 0) {
    long written = write(fd, bytes, length);
    if (written < 0) exit(1);
    bytes += written;
    length -= written;
  }
}

static void print(int fd, const char *text) {
  long length = strlen(text);
  memcpy(buffer, text, length);
  buffer[length] = '\n';
  write_all(fd, buffer, length + 1);
}

// Writes a line with exactly `digits` digits to `line`.
static void format_number(char *line, long number, int digits) {
  line[digits] = '\n';
  for (; digits > 0; number /= 10) line[--digits] = '0' + number % 10;
}

static void print_size(int fd) {
  long size = lseek(fd, 0, SEEK_END);
  int digits = 1;
  for (long rest = size; rest >= 10; rest /= 10) digits++;
  format_number(buffer, size, digits);
  write_all(1, buffer, digits + 1);
}

// Prints at most 10,000 numbers.
static void print_numbers(long first, long last) {
  for (long i = first; i <= last; i++) format_number(buffer + 6 * (i - first), i, 5);
  write_all(1, buffer, 6 * (last - first + 1));
}

static void write_zeros(long count) {
  memset(buffer, 0, sizeof buffer);
  for (long size = sizeof buffer; count > 0; count -= size) {
    write_all(1, buffer, count < size ? count : size);
  }
}

static void copy(int fd) {
  long length;
  while ((length = read(fd, buffer, sizeof buffer)) > 0) write_all(1, buffer, length);
  if (length < 0) print(1, "cannot read");
}

static void append(const char *path, const char *text) {
  int fd = open(path, O_WRONLY | O_CREAT | O_APPEND, 0644);
  if (fd < 0) print(1, "cannot write");
  else print(fd, text);
}

static void list(const char *path) {
  DIR *directory = opendir(path);
  for (struct dirent *entry; (entry = readdir(directory));) print(1, entry->d_name);
}

static void sleep_ms(long ms) {
  nanosleep(&(struct timespec){ms / 1000, ms % 1000 * 1000000}, NULL);
}

static void *volatile allocated;

int main(int argc, char **argv) {
  for (char **next = argv + 1; next < argv + argc;) {
    const char *step = *next++;
#define IS(name) (strcmp(step, name) == 0)
    if (IS("print")) print(1, *next++);
    else if (IS("print-error")) print(2, *next++);
    else if (IS("print-variable")) print(1, getenv(*next++) ?: "");
    else if (IS("print-file")) copy(open(*next++, O_RDONLY));
    else if (IS("print-size")) print_size(open(*next++, O_RDONLY));
    else if (IS("print-numbers")) print_numbers(atol(next[0]), atol(next[1])), next += 2;
    else if (IS("write-zeros")) write_zeros(atol(*next++));
    else if (IS("write-byte")) write_all(1, &(char){atol(*next++)}, 1);
    else if (IS("append")) append(next[0], next[1]), next += 2;
    else if (IS("sleep")) sleep_ms(atol(*next++));
    else if (IS("exit")) return atol(*next++);
    else if (IS("print-input")) copy(0);
    else if (IS("list")) list(*next++);
    else if (IS("allocate")) allocated = malloc(atol(*next)), memset(allocated, 1, atol(*next++));
    else if (IS("spin")) for (;;) allocated = NULL;
    else __builtin_trap();
  }
  return 0;
}
