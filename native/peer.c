/*
 * Identifies the process at the other end of a Unix socket, as the kernel recorded it at `connect`.
 */
#define _GNU_SOURCE
#include "native.h"
#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>

#ifndef SO_PEERGROUPS
#define SO_PEERGROUPS 59
#endif

/* peer(fd): [pid, uid, gid, ...supplementary groups]; the PID is 0 if it is in another namespace */
napi_value js_peer(napi_env env, napi_callback_info info) {
  napi_value argument, list;
  int32_t fd;
  struct ucred peer;
  socklen_t bytes = sizeof peer, group_bytes = 0;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  if (napi_get_value_int32(env, argument, &fd) != napi_ok) return throw_errno(env, EINVAL, "peer");
  if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &bytes) < 0) return throw_errno(env, errno, "peer");
  /* The first call only reports the size of the list. */
  if (getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, NULL, &group_bytes) < 0 && errno != ERANGE)
    return throw_errno(env, errno, "peer");
  gid_t *groups = malloc(group_bytes + 1);
  if (groups == NULL) return throw_errno(env, ENOMEM, "peer");
  if (getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, groups, &group_bytes) < 0) {
    free(groups);
    return throw_errno(env, errno, "peer");
  }
  const uint32_t first[] = {(uint32_t)peer.pid, peer.uid, peer.gid};
  const uint32_t count = 3 + (uint32_t)(group_bytes / sizeof *groups);
  bool ok = napi_create_array_with_length(env, count, &list) == napi_ok;
  for (uint32_t i = 0; ok && i < count; i++) {
    napi_value number;
    ok = napi_create_uint32(env, i < 3 ? first[i] : groups[i - 3], &number) == napi_ok &&
               napi_set_element(env, list, i, number) == napi_ok;
  }
  free(groups);
  return ok ? list : NULL;
}
