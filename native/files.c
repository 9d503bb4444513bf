/*
 * Lists, inspects and creates many files of one directory in one job. A round trip to the
 * thread pool for each system call would cost several times as much as the calls themselves.
 *
 * The directory may belong to a running container, so every name is a single component, links are
 * never followed, and only regular files are opened. These jobs handle only the common case. They
 * leave a file that fails to their callers in src/host/files/, which try again and report the error.
 *
 * A list of names is a sequence of NUL-terminated strings. A field is a u32 length and that many
 * bytes. Numbers are in the machine's byte order.
 */
#define _GNU_SOURCE
#include "native.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

/* As in src/host/files/file-inspection.ts. */
#define SMALL_FILE_BYTES (64 << 10)
#define READS_XATTRS 1
#define READS_CONTENT 2
#define NO_CONTENT UINT32_MAX

/* A system call of Linux 6.13, with this number on x86-64 and ARM64. It is four times as fast as a path in /proc. */
#define LISTXATTRAT 465

/* An inspection ends once it has this many files or bytes. */
#define BATCH_FILES 256
#define BATCH_BYTES (512u << 10)
/* A walk keeps one batch for each level of the tree, so a batch with a directory is smaller. */
#define PARENT_BATCH_BYTES (32u << 10)

/* As in src/host/files/file-creation.ts. */
#define SETS_OWNERS 1

struct buffer {
  uint8_t *data;
  size_t bytes, capacity;
};

struct files_job {
  struct job base;
  int directory;
  int option; /* flags */
  uint8_t *input;
  size_t input_bytes;
  struct buffer output;
};

/* Returns room for `bytes` more bytes, which the caller then adds to the length, or NULL. */
static uint8_t *reserve(struct buffer *buffer, size_t bytes) {
  if (buffer->data == NULL || buffer->bytes + bytes > buffer->capacity) {
    size_t capacity = 2 * buffer->bytes + bytes + 4096;
    uint8_t *data = realloc(buffer->data, capacity);
    if (data == NULL) return NULL;
    buffer->data = data;
    buffer->capacity = capacity;
  }
  return buffer->data + buffer->bytes;
}

static bool append(struct buffer *buffer, const void *data, size_t bytes) {
  uint8_t *room = reserve(buffer, bytes);
  if (room == NULL) return false;
  memcpy(room, data, bytes);
  buffer->bytes += bytes;
  return true;
}

static bool append_number(struct buffer *buffer, uint32_t number) { return append(buffer, &number, sizeof number); }

static bool append_field(struct buffer *buffer, const void *data, size_t bytes) {
  return append_number(buffer, (uint32_t)bytes) && append(buffer, data, bytes);
}

/* Consumes `bytes` of the input. Returns NULL if there are fewer. */
static const uint8_t *take(const struct files_job *job, size_t *offset, size_t bytes) {
  if (bytes > job->input_bytes - *offset) return NULL;
  *offset += bytes;
  return job->input + *offset - bytes;
}

static const char *take_text(const struct files_job *job, size_t *offset) {
  const char *text = (const char *)job->input + *offset;
  return (const char *)take(job, offset, strnlen(text, job->input_bytes - *offset) + 1);
}

/* Returns NULL unless the next string names an entry of the directory. */
static const char *take_name(const struct files_job *job, size_t *offset) {
  const char *name = take_text(job, offset);
  return name == NULL || *name == '\0' || strchr(name, '/') != NULL || strcmp(name, "..") == 0 ? NULL : name;
}

static const uint8_t *take_field(const struct files_job *job, size_t *offset, uint32_t *bytes) {
  const uint8_t *length = take(job, offset, sizeof *bytes);
  if (length == NULL) return NULL;
  memcpy(bytes, length, sizeof *bytes);
  return take(job, offset, *bytes);
}

/* ---- listNames(directory, 0, empty): the sorted list of names, or nothing after an error ---- */

static int compare_names(const void *a, const void *b) { return strcmp(*(char *const *)a, *(char *const *)b); }

static bool read_names(int directory, struct buffer *names, size_t *count) {
  int fd = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (fd < 0) return false;
  DIR *stream = fdopendir(fd);
  if (stream == NULL) {
    close(fd);
    return false;
  }
  struct dirent *entry;
  for (errno = 0; (entry = readdir(stream)) != NULL; errno = 0) {
    if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
    if (!append(names, entry->d_name, strlen(entry->d_name) + 1)) break;
    ++*count;
  }
  bool is_complete = entry == NULL && errno == 0;
  closedir(stream);
  return is_complete;
}

static int list_run(struct job *base) {
  struct files_job *job = (struct files_job *)base;
  struct buffer names = {0};
  size_t count = 0;
  char **sorted = read_names(job->directory, &names, &count) ? calloc(count + 1, sizeof *sorted) : NULL;
  if (sorted != NULL && reserve(&job->output, names.bytes) != NULL) {
    char *name = (char *)names.data;
    for (size_t i = 0; i < count; i++, name += strlen(name) + 1) sorted[i] = name;
    qsort(sorted, count, sizeof *sorted, compare_names);
    for (size_t i = 0; i < count; i++) append(&job->output, sorted[i], strlen(sorted[i]) + 1);
  }
  free(sorted);
  free(names.data);
  return 0;
}

/*
 * ---- inspectFiles(directory, flags, names) ----
 * Returns the number of input bytes that it has handled as a u32. Then, for each file that exists:
 * a `struct file_status`, its name, its link target or content (fields), its number of attributes
 * (u32), and the name and value of each (fields).
 */

struct file_status {
  uint64_t device, inode;
  double mode, uid, gid, links, special_device, blocks, size;
  double modified_seconds, modified_ns, changed_seconds, changed_ns;
};

struct inspection {
  struct buffer *output;
  int flags;
  int descriptors; /* /proc/self/fd */
  bool has_directory;
  char names[XATTR_LIST_MAX], value[XATTR_SIZE_MAX];
};

/* The C library's function needs glibc 2.33. */
static long stat_at(int directory, const char *name, struct stat *status) {
  return syscall(SYS_newfstatat, directory, name, status, AT_SYMLINK_NOFOLLOW | (*name == '\0' ? AT_EMPTY_PATH : 0));
}

/* Returns false if the file is a directory that has to start a new batch. */
static bool append_status(struct inspection *inspection, const char *name, const struct stat *s) {
  if (S_ISDIR(s->st_mode)) {
    if (inspection->output->bytes >= PARENT_BATCH_BYTES) return false;
    inspection->has_directory = true;
  }
  struct file_status status = {s->st_dev, s->st_ino, s->st_mode, s->st_uid, s->st_gid, s->st_nlink, s->st_rdev,
                               s->st_blocks, s->st_size, s->st_mtim.tv_sec, s->st_mtim.tv_nsec,
                               s->st_ctim.tv_sec, s->st_ctim.tv_nsec};
  return append(inspection->output, &status, sizeof status) && append_field(inspection->output, name, strlen(name));
}

/* A file that has shrunk is padded with zeros. */
static bool append_content(struct buffer *output, int fd, size_t bytes) {
  uint8_t *room = append_number(output, (uint32_t)bytes) ? reserve(output, bytes) : NULL;
  if (room == NULL) return false;
  size_t done = 0;
  for (ssize_t count = 1; done < bytes && count > 0; done += (size_t)count)
    if ((count = read(fd, room + done, bytes - done)) < 0) return false;
  memset(room + done, 0, bytes - done);
  output->bytes += bytes;
  return true;
}

/* An O_PATH descriptor has attributes only through its `path`. `fd` is the open file, or -1. */
static bool append_xattrs(struct inspection *inspection, const char *path, int fd) {
  char *names = inspection->names;
  ssize_t bytes = 0;
  if (inspection->flags & READS_XATTRS) {
    /* Most files have none, and the kernel allocates as much as it is offered. */
    bytes = fd < 0 ? listxattr(path, NULL, 0) : flistxattr(fd, NULL, 0);
    if (bytes > 0) bytes = listxattr(path, names, XATTR_LIST_MAX);
    if (bytes < 0 && errno != ENOTSUP) return false;
  }
  uint32_t count = 0;
  for (ssize_t i = 0; i < bytes; i++) count += names[i] == '\0';
  if (!append_number(inspection->output, count)) return false;
  for (; count > 0; count--, names += strlen(names) + 1) {
    bytes = getxattr(path, names, inspection->value, XATTR_SIZE_MAX);
    if (bytes < 0 || !append_field(inspection->output, names, strlen(names)) ||
        !append_field(inspection->output, inspection->value, (size_t)bytes))
      return false;
  }
  return true;
}

/* Everything is read through `pinned`, so it describes one file even if the name is replaced. */
static bool append_file(struct inspection *inspection, const char *name, int pinned) {
  struct buffer *output = inspection->output;
  struct stat status;
  if (stat_at(pinned, "", &status) < 0 || !append_status(inspection, name, &status)) return false;
  char path[32];
  snprintf(path, sizeof path, "/proc/self/fd/%d", pinned);
  int fd = -1;
  if ((inspection->flags & READS_CONTENT) && S_ISREG(status.st_mode) && status.st_size <= SMALL_FILE_BYTES)
    fd = openat(inspection->descriptors, strrchr(path, '/') + 1, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
  bool is_read;
  if (S_ISLNK(status.st_mode)) {
    ssize_t bytes = readlinkat(pinned, "", inspection->value, sizeof inspection->value);
    is_read = bytes >= 0 && append_field(output, inspection->value, (size_t)bytes);
  } else {
    is_read = fd < 0 ? append_number(output, NO_CONTENT) : append_content(output, fd, (size_t)status.st_size);
  }
  is_read = is_read && append_xattrs(inspection, path, fd);
  if (fd >= 0) close(fd);
  return is_read;
}

/*
 * Most files have no attributes, and then need not be pinned. If the name has been replaced since its
 * status was read, that file has a new ctime, so no later scan trusts this result.
 */
static bool may_have_xattrs(const struct inspection *inspection, int directory, const char *name) {
  if (!(inspection->flags & READS_XATTRS)) return false;
  long bytes = syscall(LISTXATTRAT, directory, name, AT_SYMLINK_NOFOLLOW, NULL, (size_t)0);
  if (bytes >= 0) return bytes > 0;
  char path[32 + NAME_MAX];
  int length = snprintf(path, sizeof path, "/proc/self/fd/%d/%s", directory, name);
  return length < 0 || (size_t)length >= sizeof path || llistxattr(path, NULL, 0) != 0;
}

/* Returns false if the batch must end before this file. */
static bool inspect_file(struct inspection *inspection, int directory, const char *name) {
  size_t start = inspection->output->bytes;
  if (start >= (inspection->has_directory ? PARENT_BATCH_BYTES : BATCH_BYTES)) return false;
  struct stat status;
  bool is_appended;
  if (!(inspection->flags & READS_CONTENT) && stat_at(directory, name, &status) == 0 && !S_ISLNK(status.st_mode) &&
      !may_have_xattrs(inspection, directory, name)) {
    is_appended = append_status(inspection, name, &status) && append_number(inspection->output, NO_CONTENT) &&
                  append_number(inspection->output, 0);
  } else {
    int pinned = openat(directory, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (pinned < 0) return errno == ENOENT;
    is_appended = append_file(inspection, name, pinned);
    close(pinned);
  }
  if (!is_appended) inspection->output->bytes = start;
  return is_appended;
}

static int inspect_run(struct job *base) {
  struct files_job *job = (struct files_job *)base;
  struct inspection *inspection = append_number(&job->output, 0) ? malloc(sizeof *inspection) : NULL;
  if (inspection == NULL) return -ENOMEM;
  inspection->output = &job->output;
  inspection->flags = job->option;
  inspection->has_directory = false;
  inspection->descriptors = open("/proc/self/fd", O_PATH | O_DIRECTORY | O_CLOEXEC);
  uint32_t handled = 0;
  for (size_t offset = 0, count = 0; count < BATCH_FILES; count++, handled = (uint32_t)offset) {
    const char *name = take_name(job, &offset);
    if (name == NULL || !inspect_file(inspection, job->directory, name)) break;
  }
  memcpy(job->output.data, &handled, sizeof handled);
  if (inspection->descriptors >= 0) close(inspection->descriptors);
  free(inspection);
  return 0;
}

/*
 * ---- createFiles(directory, flags, files) ----
 * Each file is a `struct new_file`, its name (a string), its content (a field), and its attributes
 * (a string and a field each). Returns one byte for each file, which is 1 if it was created. The job
 * skips a name that exists. After any other error it removes the incomplete file and ends.
 */

struct new_file {
  double mode, uid, gid, modified_seconds, modified_ns, xattr_count;
};

static bool write_all(int fd, const uint8_t *data, size_t bytes) {
  for (ssize_t count; bytes > 0; data += count, bytes -= (size_t)count)
    if ((count = write(fd, data, bytes)) <= 0) return false;
  return true;
}

/* Consumes the attributes. Unless `fd` is -1, sets either the ACLs or all the others. */
static bool take_xattrs(const struct files_job *job, size_t *offset, const struct new_file *file, int fd,
                        bool sets_acls) {
  for (uint32_t i = 0, bytes; i < file->xattr_count; i++) {
    const char *name = take_text(job, offset);
    const uint8_t *value = name == NULL ? NULL : take_field(job, offset, &bytes);
    if (value == NULL) return false;
    bool is_acl = strncmp(name, "system.posix_acl_", strlen("system.posix_acl_")) == 0;
    if (fd >= 0 && is_acl == sets_acls && fsetxattr(fd, name, value, bytes, 0) < 0) return false;
  }
  return true;
}

/* chown(2) clears setuid bits and capabilities, and chmod(2) changes the ACL, hence the order. */
static bool set_metadata(const struct files_job *job, size_t xattrs, const struct new_file *file, int fd) {
  struct timespec time = {(time_t)file->modified_seconds, (long)file->modified_ns};
  size_t acls = xattrs;
  return (!(job->option & SETS_OWNERS) || fchown(fd, (uid_t)file->uid, (gid_t)file->gid) == 0) &&
         take_xattrs(job, &xattrs, file, fd, false) && fchmod(fd, (mode_t)file->mode) == 0 &&
         take_xattrs(job, &acls, file, fd, true) && futimens(fd, (struct timespec[]){time, time}) == 0;
}

/* Returns 1 if the next file was created, 0 if its name exists, or -1. */
static int create_file(const struct files_job *job, size_t *offset) {
  struct new_file file;
  uint32_t bytes;
  const uint8_t *header = take(job, offset, sizeof file);
  const char *name = header == NULL ? NULL : take_name(job, offset);
  const uint8_t *content = name == NULL ? NULL : take_field(job, offset, &bytes);
  if (content == NULL) return -1;
  memcpy(&file, header, sizeof file);
  size_t xattrs = *offset;
  if (!take_xattrs(job, offset, &file, -1, false)) return -1;
  int fd = openat(job->directory, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
  if (fd < 0) return errno == EEXIST ? 0 : -1;
  bool is_written = write_all(fd, content, bytes) && set_metadata(job, xattrs, &file, fd);
  if (close(fd) == 0 && is_written) return 1;
  (void)unlinkat(job->directory, name, 0);
  return -1;
}

static int create_run(struct job *base) {
  struct files_job *job = (struct files_job *)base;
  size_t offset = 0;
  for (int result; (result = create_file(job, &offset)) >= 0;)
    if (!append(&job->output, &(uint8_t){(uint8_t)result}, 1)) return -ENOMEM;
  return 0;
}

/* ---- All jobs take (descriptor, number, bytes) and resolve to a Buffer. ---- */

static napi_value files_value(napi_env env, struct job *base) {
  struct buffer *output = &((struct files_job *)base)->output;
  napi_value value;
  const void *data = output->data == NULL ? (const void *)"" : output->data;
  return napi_create_buffer_copy(env, output->bytes, data, NULL, &value) == napi_ok ? value : NULL;
}

static void files_release(napi_env env, struct job *base) {
  (void)env;
  struct files_job *job = (struct files_job *)base;
  free(job->input);
  free(job->output.data);
  free(job);
}

/* The caller must keep the descriptors open until the promise settles. */
static napi_value start_files_job(napi_env env, napi_callback_info info, const char *name, int (*run)(struct job *)) {
  napi_value arguments[3];
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  struct files_job *job = calloc(1, sizeof *job);
  if (job == NULL) return throw_errno(env, ENOMEM, name);
  job->base = (struct job){.name = name, .run = run, .value = files_value, .release = files_release};
  int error = EINVAL;
  if (napi_get_value_int32(env, arguments[0], &job->directory) == napi_ok &&
      napi_get_value_int32(env, arguments[1], &job->option) == napi_ok)
    job->input = read_bytes(env, arguments[2], &job->input_bytes, &error);
  if (error == 0) return job_start(env, &job->base);
  files_release(env, &job->base);
  return throw_errno(env, error, name);
}

napi_value js_list_names(napi_env env, napi_callback_info info) {
  return start_files_job(env, info, "listNames", list_run);
}

napi_value js_inspect_files(napi_env env, napi_callback_info info) {
  return start_files_job(env, info, "inspectFiles", inspect_run);
}

napi_value js_create_files(napi_env env, napi_callback_info info) {
  return start_files_job(env, info, "createFiles", create_run);
}
