/*
 * The few libuv functions that the addon uses to poll a descriptor on the event loop. Every program
 * that has Node-API also exports them. Nothing depends on the layout or even the size of libuv's
 * structures.
 */
#ifndef SKEIN_LIBUV_H
#define SKEIN_LIBUV_H

#include "native.h"
#include <errno.h>
#include <stdlib.h>

/* libuv 1: `uv_handle_type`, `uv_poll_event`. */
#define UV_POLL 8
#define UV_READABLE 1
#define LIBUV extern __attribute__((weak, visibility("default")))
LIBUV unsigned uv_version(void);
LIBUV size_t uv_handle_size(int type);
LIBUV int uv_poll_init(struct uv_loop_s *loop, void *poll, int fd);
LIBUV int uv_poll_start(void *poll, int events, void (*ready)(void *poll, int status, int events));
LIBUV int uv_poll_stop(void *poll);
LIBUV void uv_unref(void *handle);
LIBUV void uv_close(void *handle, void (*closed)(void *handle));
LIBUV void uv_handle_set_data(void *handle, void *data);
LIBUV void *uv_handle_get_data(const void *handle);

/* Allocates a poll handle for `fd`, which must be freed after `uv_close`. Returns 0 or an errno. */
static inline int poll_create(napi_env env, int fd, void **poll) {
  struct uv_loop_s *loop;
  if (uv_version == NULL || uv_version() >> 16 != 1 || napi_get_uv_event_loop(env, &loop) != napi_ok) return ENOSYS;
  *poll = calloc(1, uv_handle_size(UV_POLL));
  if (*poll == NULL) return ENOMEM;
  int error = uv_poll_init(loop, *poll, fd);
  if (error != 0) free(*poll);
  return -error;
}

#endif
