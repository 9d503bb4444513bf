/*
 * Reports the exit of any process, not just a child, by polling its pidfd on the event loop. This
 * needs Linux 5.3. Source: pidfd_open(2).
 */
#include "libuv.h"
#include <sys/syscall.h>
#include <unistd.h>

/* Older C libraries lack the number, which is the same on all supported architectures. */
#ifndef SYS_pidfd_open
#define SYS_pidfd_open 434
#endif

struct exit_watch {
  void *poll;
  int fd;
  bool closing;
  napi_env env;
  napi_ref callback;
  napi_async_cleanup_hook_handle hook;
};

static void on_exited(void *poll, int status, int events) {
  (void)status;
  (void)events;
  struct exit_watch *watch = uv_handle_get_data(poll);
  napi_env env = watch->env;
  napi_handle_scope scope;
  napi_value callback, error;
  (void)uv_poll_stop(poll);
  if (napi_open_handle_scope(env, &scope) != napi_ok) return;
  if (napi_get_reference_value(env, watch->callback, &callback) == napi_ok &&
      napi_make_callback(env, NULL, callback, callback, 0, NULL, NULL) == napi_pending_exception &&
      napi_get_and_clear_last_exception(env, &error) == napi_ok)
    (void)napi_fatal_exception(env, error);
  (void)napi_close_handle_scope(env, scope);
}

static void on_closed(void *poll) {
  struct exit_watch *watch = uv_handle_get_data(poll);
  close(watch->fd);
  (void)napi_remove_async_cleanup_hook(watch->hook);
  free(watch);
  free(poll);
}

static void shut(struct exit_watch *watch) {
  if (watch->closing) return;
  watch->closing = true;
  (void)napi_delete_reference(watch->env, watch->callback);
  uv_close(watch->poll, on_closed);
}

/* The environment is being torn down. */
static void on_cleanup(napi_async_cleanup_hook_handle hook, void *data) {
  (void)hook;
  shut(data);
}

/* watchExit(pid, onExit): returns a handle, which keeps the event loop alive until the exit */
napi_value js_watch_exit(napi_env env, napi_callback_info info) {
  napi_value arguments[2], handle;
  int32_t pid;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  if (napi_get_value_int32(env, arguments[0], &pid) != napi_ok) return throw_errno(env, EINVAL, "watchExit");
  struct exit_watch *watch = calloc(1, sizeof *watch);
  if (watch == NULL) return throw_errno(env, ENOMEM, "watchExit");
  watch->env = env;
  watch->fd = (int)syscall(SYS_pidfd_open, pid, 0);
  int error = watch->fd < 0 ? errno : 0;
  if (error == 0 && napi_create_reference(env, arguments[1], 1, &watch->callback) != napi_ok) error = EINVAL;
  if (error == 0 && (error = poll_create(env, watch->fd, &watch->poll)) != 0) (void)napi_delete_reference(env, watch->callback);
  if (error != 0) {
    if (watch->fd >= 0) close(watch->fd);
    free(watch);
    return throw_errno(env, error, "watchExit");
  }
  uv_handle_set_data(watch->poll, watch);
  (void)uv_poll_start(watch->poll, UV_READABLE, on_exited);
  (void)napi_add_async_cleanup_hook(env, on_cleanup, watch, &watch->hook);
  return napi_create_external(env, watch, NULL, NULL, &handle) == napi_ok ? handle : NULL;
}

/* unwatchExit(handle): invalidates the handle; must also be called after the exit */
napi_value js_unwatch_exit(napi_env env, napi_callback_info info) {
  napi_value argument;
  void *watch;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  if (napi_get_value_external(env, argument, &watch) != napi_ok) return throw_errno(env, EINVAL, "unwatchExit");
  shut(watch);
  return NULL;
}
