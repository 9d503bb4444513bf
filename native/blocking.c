/*
 * Clears O_NONBLOCK on another process's ends of our attach sockets; see
 * src/runtime/oci/old-conmon.ts. The flag belongs to the open file, which pidfd_getfd(2) shares
 * with us. This needs Linux 5.6 and the permission to trace the process.
 */
#define _GNU_SOURCE
#include "native.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Older C libraries lack the numbers, which are the same on all supported architectures. */
#ifndef SYS_pidfd_open
#define SYS_pidfd_open 434
#endif
#ifndef SYS_pidfd_getfd
#define SYS_pidfd_getfd 438
#endif

static bool is_connected_to_us(int fd) {
  int type;
  struct ucred peer;
  socklen_t type_bytes = sizeof type, peer_bytes = sizeof peer;
  return getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &type_bytes) == 0 && type == SOCK_SEQPACKET &&
         getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &peer_bytes) == 0 && peer.pid == getpid();
}

/* Returns 0 or an errno. */
static int block_descriptor(int process, int number) {
  int fd = (int)syscall(SYS_pidfd_getfd, process, number, 0);
  if (fd < 0) return errno == EBADF ? 0 : errno;
  int error = is_connected_to_us(fd) && fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) & ~O_NONBLOCK) < 0 ? errno : 0;
  close(fd);
  return error;
}

static int block_descriptors(int pid) {
  char path[32];
  snprintf(path, sizeof path, "/proc/%d/fd", pid);
  int process = (int)syscall(SYS_pidfd_open, pid, 0);
  if (process < 0) return errno;
  DIR *directory = opendir(path);
  int error = directory == NULL ? errno : 0;
  for (struct dirent *entry; error == 0 && (entry = readdir(directory)) != NULL;)
    if (entry->d_name[0] != '.') error = block_descriptor(process, atoi(entry->d_name));
  if (directory != NULL) closedir(directory);
  close(process);
  return error;
}

/* ---- blockAttachSockets(pid): does nothing if the process has exited ---- */

napi_value js_block_attach_sockets(napi_env env, napi_callback_info info) {
  napi_value argument;
  int32_t pid;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  int error = napi_get_value_int32(env, argument, &pid) == napi_ok ? block_descriptors(pid) : EINVAL;
  return error == 0 || error == ESRCH || error == ENOENT ? NULL : throw_errno(env, error, "pidfd_getfd");
}
