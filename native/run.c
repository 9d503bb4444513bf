/*
 * Runs a program to completion on a dedicated thread. Node's child_process forks, which copies this
 * process's page tables and blocks JavaScript for about 15 ms. vfork shares them until the exec.
 *
 * With a log file, the program is detached, like conmon: it gets its own session, and both outputs
 * go to that file. It reads its input from descriptor 4 and replies with one line on descriptor 3.
 */
#define _GNU_SOURCE
#include "native.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/*
 * Maximum number of bytes kept per output; the rest is discarded. src/host/run-command.ts has the
 * same limit.
 */
#define OUTPUT_BYTES_MAX (16u << 20)
/*
 * The program's descriptors: stdin, stdout, stderr, and the reply and input of a detached program.
 */
#define DESCRIPTORS 5
#define REPLY 3
/* Our descriptors start here, so that dup2 never overwrites one before it has been copied. */
#define DESCRIPTOR_FREE 10
#define PATH_BYTES_MAX 4096
#define THREAD_STACK_BYTES (128u << 10)

struct output {
  uint8_t *data;
  size_t bytes;
  int fd; /* -1 once closed */
};

struct program {
  napi_deferred deferred;
  napi_threadsafe_function settle;
  char *args, *environment; /* NUL-terminated strings */
  char **argv, **envp;
  char *directory, *log; /* or NULL */
  uint8_t *input;        /* NULL for /dev/null */
  size_t input_bytes;
  int timeout_ms;
  char file[PATH_BYTES_MAX];
  struct output outputs[2];
  int status; /* from waitpid */
  int error;  /* a positive errno if it could not be started */
};

static int64_t monotonic_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return (int64_t)time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

/* Returns a NULL-terminated array of pointers to the strings in `text`. */
static char **split(char *text, size_t bytes) {
  size_t count = 0;
  for (size_t at = 0; at < bytes; at++) count += text[at] == 0;
  char **list = calloc(count + 1, sizeof *list);
  if (list == NULL) return NULL;
  for (size_t index = 0; index < count; index++, text += strlen(text) + 1) list[index] = text;
  return list;
}

/* Searches the PATH in the program's own environment. Returns 0 or a positive errno. */
static int find_file(struct program *program) {
  const char *name = program->argv[0], *path = "";
  if (name == NULL || *name == 0) return ENOENT;
  if (strchr(name, '/') != NULL) return snprintf(program->file, PATH_BYTES_MAX, "%s", name) < PATH_BYTES_MAX ? 0 : ENAMETOOLONG;
  for (char **variable = program->envp; *variable != NULL; variable++)
    if (strncmp(*variable, "PATH=", 5) == 0) path = *variable + 5;
  int error = ENOENT;
  while (*path != 0) {
    int length = (int)strcspn(path, ":");
    int needed = snprintf(program->file, PATH_BYTES_MAX, "%.*s/%s", length, path, name);
    if (needed < PATH_BYTES_MAX && access(program->file, X_OK) == 0) return 0;
    if (errno == EACCES) error = EACCES;
    path += length + (path[length] == ':');
  }
  return error;
}

/* Moves `fd` above the range of the program's descriptors. */
static int move_up(int fd) {
  if (fd < 0) return fd;
  int result = fcntl(fd, F_DUPFD_CLOEXEC, DESCRIPTOR_FREE);
  close(fd);
  return result;
}

/*
 * Opens a pipe and stores the program's end, the read end if `is_input`, in `theirs`. Returns our
 * end, or -1.
 */
static int open_pipe(int *theirs, bool is_input) {
  int ends[2];
  if (pipe2(ends, O_CLOEXEC) < 0) return -1;
  *theirs = move_up(ends[is_input ? 0 : 1]);
  int ours = move_up(ends[is_input ? 1 : 0]);
  if (ours >= 0) fcntl(ours, F_SETFL, O_NONBLOCK);
  return ours;
}

/*
 * Opens the program's descriptors and stores our ends in `outputs` and `*input`. Returns 0 or a
 * positive errno.
 */
static int open_descriptors(struct program *program, int theirs[DESCRIPTORS], int *input) {
  bool is_detached = program->log != NULL;
  if (program->input != NULL) *input = open_pipe(&theirs[is_detached ? REPLY + 1 : 0], true);
  if (theirs[0] < 0) theirs[0] = move_up(open("/dev/null", O_RDONLY | O_CLOEXEC));
  if (is_detached) {
    theirs[1] = move_up(open(program->log, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600));
    if (theirs[1] >= 0) theirs[2] = fcntl(theirs[1], F_DUPFD_CLOEXEC, DESCRIPTOR_FREE);
    program->outputs[0].fd = open_pipe(&theirs[REPLY], false);
  } else {
    program->outputs[0].fd = open_pipe(&theirs[1], false);
    program->outputs[1].fd = open_pipe(&theirs[2], false);
  }
  bool is_open = theirs[0] >= 0 && theirs[1] >= 0 && theirs[2] >= 0 && program->outputs[0].fd >= 0;
  return is_open && (program->input == NULL || *input >= 0) ? 0 : errno;
}

/*
 * Keeps a child from inheriting files that were opened without O_CLOEXEC, as LevelDB's are. A task
 * could write to them, and a monitor would keep their space in use. This needs Linux 5.11.
 */
void hide_descriptors(void) {
  enum { CLOSE_RANGE_CALL = 436, MARK_CLOSE_ON_EXEC = 4 }; /* the same on all architectures */
  (void)syscall(CLOSE_RANGE_CALL, STDERR_FILENO + 1, ~0u, MARK_CLOSE_ON_EXEC);
}

/*
 * Runs in the child, which shares our memory until the exec, so it may only make system calls.
 * Returns only on failure.
 */
static void exec_child(const struct program *program, const int theirs[DESCRIPTORS]) {
  struct sigaction default_action = {.sa_handler = SIG_DFL};
  for (int number = 1; number < NSIG; number++) (void)sigaction(number, &default_action, NULL);
  if (program->log != NULL) (void)setsid();
  hide_descriptors();
  for (int fd = 0; fd < DESCRIPTORS; fd++)
    if (theirs[fd] >= 0 && dup2(theirs[fd], fd) < 0) return;
  if (program->directory != NULL && chdir(program->directory) < 0) return;
  sigset_t none;
  sigemptyset(&none);
  (void)sigprocmask(SIG_SETMASK, &none, NULL);
  (void)execve(program->file, program->argv, program->envp);
}

/* This thread blocks all signals, so no handler runs in the shared memory. */
static pid_t start(struct program *program, const int theirs[DESCRIPTORS]) {
  volatile int error = 0;
  pid_t pid = vfork();
  if (pid == 0) {
    exec_child(program, theirs);
    error = errno;
    _exit(127);
  }
  if (pid < 0) error = errno;
  if (pid > 0 && error != 0) waitpid(pid, NULL, 0);
  program->error = error;
  return error == 0 ? pid : -1;
}

/*
 * Reads available output. Closes the descriptor at end of file, or after a detached program's reply
 * line.
 */
static void read_output(struct program *program, struct output *output) {
  uint8_t chunk[16384];
  ssize_t got = read(output->fd, chunk, sizeof chunk);
  if (got < 0 && (errno == EAGAIN || errno == EINTR)) return;
  if (got > 0) {
    size_t space = OUTPUT_BYTES_MAX - output->bytes, kept = (size_t)got < space ? (size_t)got : space;
    uint8_t *data = kept == 0 ? NULL : realloc(output->data, output->bytes + kept);
    if (data != NULL) {
      memcpy(data + output->bytes, chunk, kept);
      output->data = data;
      output->bytes += kept;
    }
    if (program->log == NULL || memchr(chunk, '\n', (size_t)got) == NULL) return;
  }
  close(output->fd);
  output->fd = -1;
}

/* Writes more input. If the program does not read it, only its exit status matters. */
static void write_input(const struct program *program, int *input, size_t *written) {
  ssize_t bytes = write(*input, program->input + *written, program->input_bytes - *written);
  if (bytes < 0 && (errno == EAGAIN || errno == EINTR)) return;
  if (bytes > 0) *written += (size_t)bytes;
  if (bytes >= 0 && *written < program->input_bytes) return;
  close(*input);
  *input = -1;
}

/* Exchanges input and output until both outputs are closed or the deadline passes. */
static void pump(struct program *program, int input, int64_t end_ms) {
  size_t written = 0;
  struct output *outputs = program->outputs;
  while (outputs[0].fd >= 0 || outputs[1].fd >= 0) {
    struct pollfd fds[3] = {{.fd = outputs[0].fd, .events = POLLIN},
                            {.fd = outputs[1].fd, .events = POLLIN},
                            {.fd = input, .events = POLLOUT}};
    int64_t left_ms = end_ms - monotonic_ms();
    if (left_ms <= 0) break;
    if (poll(fds, 3, (int)left_ms) < 0 && errno != EINTR) break;
    for (int index = 0; index < 2; index++)
      if (fds[index].fd >= 0 && fds[index].revents != 0) read_output(program, &outputs[index]);
    if (input >= 0 && fds[2].revents != 0) write_input(program, &input, &written);
  }
  for (int index = 0; index < 2; index++)
    if (outputs[index].fd >= 0) close(outputs[index].fd);
  if (input >= 0) close(input);
}

/*
 * Waits for the program, which normally exits just after closing its outputs. Kills it at the
 * deadline.
 */
static void reap(struct program *program, pid_t pid, int64_t end_ms) {
  for (int pause_ms = 1; monotonic_ms() < end_ms; pause_ms = pause_ms < 50 ? 2 * pause_ms : 50) {
    if (waitpid(pid, &program->status, WNOHANG) != 0) return;
    (void)poll(NULL, 0, pause_ms);
  }
  kill(pid, SIGKILL);
  waitpid(pid, &program->status, 0);
}

static void *program_main(void *data) {
  struct program *program = data;
  int theirs[DESCRIPTORS] = {-1, -1, -1, -1, -1}, input = -1;
  int64_t end_ms = monotonic_ms() + program->timeout_ms;
  pid_t pid = -1;
  program->error = find_file(program);
  if (program->error == 0) program->error = open_descriptors(program, theirs, &input);
  if (program->error == 0) pid = start(program, theirs);
  for (int fd = 0; fd < DESCRIPTORS; fd++)
    if (theirs[fd] >= 0) close(theirs[fd]);
  pump(program, input, pid < 0 ? 0 : end_ms);
  if (pid > 0) reap(program, pid, end_ms);
  napi_threadsafe_function settle = program->settle;
  /*
   * During teardown the call is rejected. Nothing is waiting for it, and the process is about to
   * exit.
   */
  if (napi_call_threadsafe_function(settle, program, napi_tsfn_blocking) != napi_closing)
    (void)napi_release_threadsafe_function(settle, napi_tsfn_release);
  return NULL;
}

static void release(struct program *program) {
  for (int index = 0; index < 2; index++) free(program->outputs[index].data);
  free(program->args);
  free(program->environment);
  free(program->argv);
  free(program->envp);
  free(program->directory);
  free(program->log);
  free(program->input);
  free(program);
}

/* Builds [exit code or -1 for a signal, standard output or the reply, standard error]. */
static napi_value build_result(napi_env env, const struct program *program) {
  napi_value result, item;
  int code = WIFEXITED(program->status) ? WEXITSTATUS(program->status) : -1;
  if (napi_create_array_with_length(env, 3, &result) != napi_ok ||
      napi_create_int32(env, code, &item) != napi_ok || napi_set_element(env, result, 0, item) != napi_ok)
    return NULL;
  for (uint32_t index = 0; index < 2; index++) {
    const struct output *output = &program->outputs[index];
    if (napi_create_buffer_copy(env, output->bytes, output->data, NULL, &item) != napi_ok ||
        napi_set_element(env, result, index + 1, item) != napi_ok)
      return NULL;
  }
  return result;
}

/* `env` is NULL during teardown. */
static void settle(napi_env env, napi_value callback, void *context, void *data) {
  (void)callback;
  (void)context;
  struct program *program = data;
  if (env != NULL) {
    napi_value value = program->error == 0 ? build_result(env, program) : NULL;
    if (value != NULL) (void)napi_resolve_deferred(env, program->deferred, value);
    else {
      int error = program->error == 0 ? ENOMEM : program->error;
      (void)napi_reject_deferred(env, program->deferred, make_error(env, error, "run"));
    }
  }
  release(program);
}

static int start_thread(struct program *program) {
  pthread_t thread;
  pthread_attr_t attributes;
  sigset_t all, before;
  pthread_attr_init(&attributes);
  pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
  pthread_attr_setstacksize(&attributes, THREAD_STACK_BYTES);
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  int error = pthread_create(&thread, &attributes, program_main, program);
  pthread_sigmask(SIG_SETMASK, &before, NULL);
  pthread_attr_destroy(&attributes);
  return error;
}

/* run(args, environment, directory | null, input | null, log | null, timeoutMs): Promise<result> */
napi_value js_run(napi_env env, napi_callback_info info) {
  napi_value arguments[6], promise, name;
  napi_valuetype input_type;
  size_t args_bytes, environment_bytes;
  int errors[5] = {0};
  struct program *program = calloc(1, sizeof *program);
  if (program == NULL) return throw_errno(env, ENOMEM, "run");
  program->outputs[0].fd = program->outputs[1].fd = -1;
  if (!read_arguments(env, info, 6, arguments)) {
    release(program);
    return NULL;
  }
  program->args = (char *)read_bytes(env, arguments[0], &args_bytes, &errors[0]);
  program->environment = (char *)read_bytes(env, arguments[1], &environment_bytes, &errors[1]);
  program->directory = read_text(env, arguments[2], &errors[2]);
  if (napi_typeof(env, arguments[3], &input_type) == napi_ok && input_type != napi_null)
    program->input = read_bytes(env, arguments[3], &program->input_bytes, &errors[3]);
  program->log = read_text(env, arguments[4], &errors[4]);
  int error = napi_get_value_int32(env, arguments[5], &program->timeout_ms) == napi_ok ? 0 : EINVAL;
  for (int index = 0; index < 5; index++) error = error == 0 ? errors[index] : error;
  if (error == 0) {
    program->argv = split(program->args, args_bytes);
    program->envp = split(program->environment, environment_bytes);
    if (program->argv == NULL || program->envp == NULL) error = ENOMEM;
  }
  if (error == 0 &&
      (napi_create_string_utf8(env, "run", NAPI_AUTO_LENGTH, &name) != napi_ok ||
       napi_create_threadsafe_function(env, NULL, NULL, name, 0, 1, NULL, NULL, NULL, settle,
                                       &program->settle) != napi_ok))
    error = ENOMEM;
  if (error != 0 || napi_create_promise(env, &program->deferred, &promise) != napi_ok) {
    release(program);
    return throw_errno(env, error == 0 ? ENOMEM : error, "run");
  }
  error = start_thread(program);
  if (error == 0) return promise;
  (void)napi_release_threadsafe_function(program->settle, napi_tsfn_abort);
  release(program);
  return throw_errno(env, error, "run");
}
