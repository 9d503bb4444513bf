/*
 * Atomically replaces a file that is mounted in a container: a process that opens the path sees
 * either the complete old file or the complete new one. Renaming on the host would have no effect,
 * because a bind mount keeps its original file.
 *
 * On Linux 6.5 and later, the new file is mounted beneath the old one, which is then unmounted. On
 * older kernels it is mounted on top.
 *
 * Also copies a mount out of a container, since a bind mount cannot cross mount namespaces.
 */
#define _GNU_SOURCE
#include "native.h"
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <unistd.h>

/* These numbers are the same on all architectures. Older C libraries do not define them. */
#define NR_OPEN_TREE 428
#define NR_MOVE_MOUNT 429
#define NR_MOUNT_SETATTR 442

#define TREE_CLONE 1u
#define FROM_EMPTY_PATH 0x4u
#define BENEATH 0x200u
#define READ_ONLY_PLAIN_FILE 0xfu /* RDONLY, NOSUID, NODEV, NOEXEC */

/* `struct mount_attr` of mount_setattr(2) */
struct attributes {
  uint64_t set, clear, propagation, user_namespace;
};

struct replacement {
  struct job base;
  int32_t pid;
  char *source, *target;
  int tree; /* the source, as a detached mount */
};

static int open_proc_entry(const struct replacement *job, const char *name, int flags) {
  char path[64];
  snprintf(path, sizeof path, "/proc/%d/%s", job->pid, name);
  int fd = open(path, flags | O_CLOEXEC);
  return fd < 0 ? -errno : fd;
}

/*
 * Enters the container's mount namespace and root. The thread exits afterwards, so nothing is
 * restored.
 */
static int enter(const struct replacement *job) {
  int root = open_proc_entry(job, "root", O_PATH | O_DIRECTORY);
  if (root < 0) return root;
  int namespace_fd = open_proc_entry(job, "ns/mnt", O_RDONLY);
  int result = namespace_fd < 0 ? namespace_fd : 0;
  if (result == 0 && (unshare(CLONE_FS) < 0 || setns(namespace_fd, CLONE_NEWNS) < 0 || fchdir(root) < 0 ||
                      chroot(".") < 0))
    result = -errno;
  if (namespace_fd >= 0) close(namespace_fd);
  close(root);
  return result;
}

static int replace_in_container(void *argument) {
  const struct replacement *job = argument;
  int result = enter(job);
  if (result < 0) return result;
  if (syscall(NR_MOVE_MOUNT, job->tree, "", AT_FDCWD, job->target, FROM_EMPTY_PATH | BENEATH) == 0)
    return umount2(job->target, MNT_DETACH | UMOUNT_NOFOLLOW) < 0 ? -errno : 0;
  if (errno != EINVAL) return -errno;
  return syscall(NR_MOVE_MOUNT, job->tree, "", AT_FDCWD, job->target, FROM_EMPTY_PATH) < 0 ? -errno : 0;
}

static int replace_run(struct job *base) {
  struct replacement *job = (struct replacement *)base;
  struct attributes attributes = {.set = READ_ONLY_PLAIN_FILE, .propagation = MS_PRIVATE};
  job->tree = (int)syscall(NR_OPEN_TREE, AT_FDCWD, job->source, TREE_CLONE | O_CLOEXEC);
  if (job->tree < 0) return -errno;
  if (syscall(NR_MOUNT_SETATTR, job->tree, "", AT_EMPTY_PATH, &attributes, sizeof attributes) < 0)
    return -errno;
  return run_on_new_thread(replace_in_container, job);
}

static int clone_in_container(void *argument) {
  struct replacement *job = argument;
  int result = enter(job);
  if (result < 0) return result;
  job->tree = (int)syscall(NR_OPEN_TREE, AT_FDCWD, job->source, TREE_CLONE | O_CLOEXEC);
  return job->tree < 0 ? -errno : 0;
}

static int copy_run(struct job *base) {
  struct replacement *job = (struct replacement *)base;
  int result = run_on_new_thread(clone_in_container, job);
  if (result < 0) return result;
  if (syscall(NR_MOVE_MOUNT, job->tree, "", AT_FDCWD, job->target, FROM_EMPTY_PATH) < 0) return -errno;
  return mount(NULL, job->target, NULL, MS_PRIVATE, NULL) < 0 ? -errno : 0;
}

static napi_value replace_value(napi_env env, struct job *base) {
  (void)base;
  napi_value value;
  return napi_get_undefined(env, &value) == napi_ok ? value : NULL;
}

static void replace_release(napi_env env, struct job *base) {
  (void)env;
  struct replacement *job = (struct replacement *)base;
  if (job->tree >= 0) close(job->tree);
  free(job->source);
  free(job->target);
  free(job);
}

static napi_value start_job(napi_env env, napi_callback_info info, const char *name,
                            int (*run)(struct job *)) {
  napi_value arguments[3];
  int source_error, target_error;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  struct replacement *job = calloc(1, sizeof *job);
  if (job == NULL) return throw_errno(env, ENOMEM, name);
  job->base = (struct job){.name = name, .run = run, .value = replace_value, .release = replace_release};
  job->tree = -1;
  job->source = read_text(env, arguments[1], &source_error);
  job->target = read_text(env, arguments[2], &target_error);
  int error = source_error != 0 ? source_error : target_error;
  if (napi_get_value_int32(env, arguments[0], &job->pid) != napi_ok || job->pid <= 1 ||
      job->source == NULL || job->target == NULL)
    error = error == 0 ? EINVAL : error;
  if (error == 0) return job_start(env, &job->base);
  replace_release(env, &job->base);
  return throw_errno(env, error, name);
}

/* replaceMount(pid, source, target): Promise<void>; `target` is relative to the process's root */
napi_value js_replace_mount(napi_env env, napi_callback_info info) {
  return start_job(env, info, "replaceMount", replace_run);
}

/* copyMount(pid, source, target): Promise<void>; `source` is relative to the process's root */
napi_value js_copy_mount(napi_env env, napi_callback_info info) {
  return start_job(env, info, "copyMount", copy_run);
}
