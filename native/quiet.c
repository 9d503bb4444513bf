/*
 * Keepalives for idle connections, on which both ends only prove that they are alive. The messages
 * are encrypted in advance (src/mesh/transport/idle-keepalive.ts), so no JavaScript runs for them:
 * each is written when it is due, and incoming bytes are compared with the expected message. Any
 * other data is left unread, and JavaScript is notified.
 *
 * This runs on the environment's event loop rather than a thread, so a process with a stalled loop
 * stops sending keepalives.
 */
#include "libuv.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

/* The size of a keepalive: a length prefix and the authentication tag of an empty message. */
#define MESSAGE_BYTES 18u
/* Messages per read, and connections handled per event loop iteration. */
#define READ_MESSAGES 8u
#define EVENTS 16

struct connection {
  struct connection *next;
  uint32_t id;
  int fd;            /* a duplicate, because the original descriptor may be closed and its number reused */
  uint8_t *messages; /* `count` messages to send, followed by `count` messages to expect */
  uint32_t count, sent, received;
  int64_t beat_ms, after_ms; /* send every `beat_ms`, at an offset of `after_ms` into the interval */
  int64_t silent_ms;         /* report the connection after this much silence */
  int64_t sent_ms, received_ms, checked_ms;
  bool ended; /* the connection has been handed back to JavaScript */
};

struct quiet {
  void *poll; /* watches `events`, which watches `timer` and the lines */
  int events, timer;
  bool closing;
  uint32_t last_id;
  struct connection *connections;
  napi_threadsafe_function notify;
  napi_async_cleanup_hook_handle hook;
};

static int64_t clock_ms(clockid_t clock) {
  struct timespec now;
  clock_gettime(clock, &now);
  return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int64_t now_ms(void) { return clock_ms(CLOCK_MONOTONIC); }

/*
 * Returns how far the connection is into its current interval. Intervals are aligned to the wall
 * clock, so a process wakes once for all its connections. If the machines' clocks agree, a peer's
 * keepalive arrives shortly after our own check.
 */
static int64_t interval_age_ms(const struct connection *connection) {
  return (clock_ms(CLOCK_REALTIME) + connection->beat_ms - connection->after_ms) % connection->beat_ms;
}

/* Whether enough time has passed since the last keepalive to send another at `at`. */
static bool may_send(const struct connection *connection, int64_t at) { return at - connection->sent_ms >= connection->beat_ms / 4; }

/* Hands the connection back to JavaScript, leaving any unread data in the socket. */
static void end(struct quiet *quiet, struct connection *connection) {
  if (connection->ended) return;
  connection->ended = true;
  (void)epoll_ctl(quiet->events, EPOLL_CTL_DEL, connection->fd, NULL);
  (void)napi_call_threadsafe_function(quiet->notify, (void *)(uintptr_t)connection->id, napi_tsfn_nonblocking);
}

static void send_keepalive(struct quiet *quiet, struct connection *connection, int64_t now) {
  const uint8_t *message = connection->messages + connection->sent * MESSAGE_BYTES;
  ssize_t wrote = connection->sent == connection->count
                      ? 0 : send(connection->fd, message, MESSAGE_BYTES, MSG_DONTWAIT | MSG_NOSIGNAL);
  if (wrote == (ssize_t)MESSAGE_BYTES) connection->sent++;
  else if (wrote > 0) (void)shutdown(connection->fd, SHUT_RDWR); /* A partial write corrupts the stream. */
  if (wrote == (ssize_t)MESSAGE_BYTES) connection->sent_ms = now;
  else end(quiet, connection);
}

/*
 * Consumes the expected keepalives. A single one does not wake the process, so it is found when we
 * send our own, and we only know that it arrived at `since` or later.
 */
static void receive_keepalives(struct quiet *quiet, struct connection *connection, int64_t since) {
  uint8_t bytes[READ_MESSAGES * MESSAGE_BYTES];
  while (!connection->ended) {
    ssize_t available = recv(connection->fd, bytes, sizeof bytes, MSG_PEEK | MSG_DONTWAIT);
    if (available < 0 && errno == EAGAIN) return;
    const uint8_t *expected = connection->messages + (connection->count + connection->received) * MESSAGE_BYTES;
    size_t known = 0, left = connection->count - connection->received;
    while (known < left && (ssize_t)((known + 1) * MESSAGE_BYTES) <= available &&
           memcmp(bytes + known * MESSAGE_BYTES, expected + known * MESSAGE_BYTES, MESSAGE_BYTES) == 0)
      known++;
    if (known > 0 && recv(connection->fd, bytes, known * MESSAGE_BYTES, MSG_DONTWAIT) > 0) {
      connection->received += (uint32_t)known;
      if (since > connection->received_ms) connection->received_ms = since;
    }
    if ((ssize_t)(known * MESSAGE_BYTES) != available || known == 0) end(quiet, connection);
    else if (known < READ_MESSAGES) return;
  }
}

/* Receives, checks for silence and sends if due. Returns the time of the next check. */
static int64_t check_connection(struct quiet *quiet, struct connection *connection, int64_t now) {
  /* Messages that arrived while this process was busy could not be read in time. */
  bool is_late = now - connection->checked_ms > 2 * connection->beat_ms;
  receive_keepalives(quiet, connection, is_late ? now : connection->checked_ms);
  connection->checked_ms = now;
  if (now - connection->received_ms >= connection->silent_ms) end(quiet, connection);
  int64_t beat = now - interval_age_ms(connection);
  if (!connection->ended && may_send(connection, beat)) send_keepalive(quiet, connection, now);
  if (connection->ended) return INT64_MAX;
  int64_t next = beat + connection->beat_ms, late = connection->received_ms + connection->silent_ms;
  if (!may_send(connection, next)) next += connection->beat_ms;
  return next < late ? next : late;
}

static void check_all(struct quiet *quiet) {
  int64_t now = now_ms(), next = INT64_MAX;
  for (struct connection *connection = quiet->connections; connection != NULL; connection = connection->next) {
    int64_t due = connection->ended ? INT64_MAX : check_connection(quiet, connection, now);
    if (due < next) next = due;
  }
  /* Add a millisecond because times are rounded down. Without connections, disarm the timer. */
  int64_t rest = next == INT64_MAX ? 0 : next - now + 1;
  struct itimerspec when = {.it_value = {.tv_sec = rest / 1000, .tv_nsec = rest % 1000 * 1000000}};
  (void)timerfd_settime(quiet->timer, 0, &when, NULL);
}

static void on_ready(void *poll, int status, int events) {
  (void)status;
  (void)events;
  struct quiet *quiet = uv_handle_get_data(poll);
  struct epoll_event ready[EVENTS];
  int count = epoll_wait(quiet->events, ready, EVENTS, 0);
  bool is_due = false;
  for (int index = 0; index < count; index++) {
    uint64_t times;
    if (ready[index].data.ptr != NULL) receive_keepalives(quiet, ready[index].data.ptr, now_ms());
    else is_due = read(quiet->timer, &times, sizeof times) > 0;
  }
  if (is_due) check_all(quiet);
}

/* Sets how many bytes must arrive before the socket becomes readable. */
static int set_low_water_mark(int fd, int bytes) { return setsockopt(fd, SOL_SOCKET, SO_RCVLOWAT, &bytes, sizeof bytes); }

static void release_connection(struct quiet *quiet, struct connection *connection) {
  if (!connection->ended) (void)epoll_ctl(quiet->events, EPOLL_CTL_DEL, connection->fd, NULL);
  (void)set_low_water_mark(connection->fd, 1);
  close(connection->fd);
  free(connection->messages);
  free(connection);
}

/*
 * ---- quietOpen(onEnd): returns a handle; `onEnd` gets the ID of each connection that is no longer
 * idle ----
 */

static void call_on_end(napi_env env, napi_value callback, void *context, void *data) {
  (void)context;
  napi_value receiver, id;
  if (env != NULL && napi_get_undefined(env, &receiver) == napi_ok &&
      napi_create_uint32(env, (uint32_t)(uintptr_t)data, &id) == napi_ok)
    (void)napi_call_function(env, receiver, callback, 1, &id, NULL);
}

static void on_closed(void *poll) {
  struct quiet *quiet = uv_handle_get_data(poll);
  close(quiet->events);
  close(quiet->timer);
  (void)napi_remove_async_cleanup_hook(quiet->hook);
  free(quiet);
  free(poll);
}

static void shut(struct quiet *quiet) {
  if (quiet->closing) return;
  quiet->closing = true;
  while (quiet->connections != NULL) {
    struct connection *connection = quiet->connections;
    quiet->connections = connection->next;
    release_connection(quiet, connection);
  }
  uv_close(quiet->poll, on_closed);
}

/* The environment is being torn down, which also releases `notify`. */
static void on_cleanup(napi_async_cleanup_hook_handle hook, void *data) {
  (void)hook;
  shut(data);
}

static int start(napi_env env, struct quiet *quiet) {
  struct epoll_event timer = {.events = EPOLLIN};
  quiet->events = epoll_create1(EPOLL_CLOEXEC);
  quiet->timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
  if (quiet->events < 0 || quiet->timer < 0) return errno;
  if (epoll_ctl(quiet->events, EPOLL_CTL_ADD, quiet->timer, &timer) < 0) return errno;
  return poll_create(env, quiet->events, &quiet->poll);
}

napi_value js_quiet_open(napi_env env, napi_callback_info info) {
  napi_value callback, name, handle;
  if (!read_arguments(env, info, 1, &callback)) return NULL;
  struct quiet *quiet = calloc(1, sizeof *quiet);
  if (quiet == NULL) return throw_errno(env, ENOMEM, "quietOpen");
  quiet->events = quiet->timer = -1;
  int error = 0;
  if (napi_create_string_utf8(env, "idle keepalives", NAPI_AUTO_LENGTH, &name) != napi_ok ||
      napi_create_threadsafe_function(env, callback, NULL, name, 0, 1, NULL, NULL, NULL, call_on_end,
                                      &quiet->notify) != napi_ok)
    error = EINVAL;
  if (error == 0 && (error = start(env, quiet)) != 0) (void)napi_release_threadsafe_function(quiet->notify, napi_tsfn_abort);
  if (error != 0) {
    if (quiet->events >= 0) close(quiet->events);
    if (quiet->timer >= 0) close(quiet->timer);
    free(quiet);
    return throw_errno(env, error, "quietOpen");
  }
  (void)napi_unref_threadsafe_function(env, quiet->notify);
  uv_handle_set_data(quiet->poll, quiet);
  (void)uv_poll_start(quiet->poll, UV_READABLE, on_ready);
  uv_unref(quiet->poll);
  (void)napi_add_async_cleanup_hook(env, on_cleanup, quiet, &quiet->hook);
  return napi_create_external(env, quiet, NULL, NULL, &handle) == napi_ok ? handle : NULL;
}

/* ---- quietClose(handle): releases all connections and invalidates the handle ---- */

napi_value js_quiet_close(napi_env env, napi_callback_info info) {
  napi_value argument, result;
  void *data;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  if (napi_get_value_external(env, argument, &data) != napi_ok) return throw_errno(env, EINVAL, "quietClose");
  struct quiet *quiet = data;
  (void)napi_release_threadsafe_function(quiet->notify, napi_tsfn_abort);
  shut(quiet);
  return napi_get_undefined(env, &result) == napi_ok ? result : NULL;
}

/*
 * ---- quietBegin(handle, fd, messages, beatMs, afterMs, silentMs): returns an ID; `messages` holds
 * ours, then the peer's ----
 */

napi_value js_quiet_begin(napi_env env, napi_callback_info info) {
  napi_value arguments[6], id;
  void *quiet_data;
  int32_t fd;
  size_t bytes;
  int error;
  if (!read_arguments(env, info, 6, arguments)) return NULL;
  struct connection *connection = calloc(1, sizeof *connection);
  if (connection == NULL) return throw_errno(env, ENOMEM, "quietBegin");
  if (napi_get_value_external(env, arguments[0], &quiet_data) != napi_ok ||
      napi_get_value_int32(env, arguments[1], &fd) != napi_ok ||
      napi_get_value_int64(env, arguments[3], &connection->beat_ms) != napi_ok ||
      napi_get_value_int64(env, arguments[4], &connection->after_ms) != napi_ok ||
      napi_get_value_int64(env, arguments[5], &connection->silent_ms) != napi_ok || connection->beat_ms <= 0) {
    free(connection);
    return throw_errno(env, EINVAL, "quietBegin");
  }
  struct quiet *quiet = quiet_data;
  connection->messages = read_bytes(env, arguments[2], &bytes, &error);
  connection->fd = error == 0 ? fcntl(fd, F_DUPFD_CLOEXEC, 0) : -1;
  if (error == 0 && connection->fd < 0) error = errno;
  struct epoll_event event = {.events = EPOLLIN | EPOLLRDHUP, .data.ptr = connection};
  if (error == 0 && set_low_water_mark(connection->fd, MESSAGE_BYTES + 1) < 0) error = errno;
  if (error == 0 && epoll_ctl(quiet->events, EPOLL_CTL_ADD, connection->fd, &event) < 0) error = errno;
  if (error != 0) {
    if (connection->fd >= 0) close(connection->fd);
    free(connection->messages);
    free(connection);
    return throw_errno(env, error, "quietBegin");
  }
  connection->count = (uint32_t)(bytes / MESSAGE_BYTES / 2);
  connection->id = ++quiet->last_id;
  connection->received_ms = connection->sent_ms = connection->checked_ms = now_ms();
  connection->next = quiet->connections;
  quiet->connections = connection;
  check_all(quiet);
  return napi_create_uint32(env, connection->id, &id) == napi_ok ? id : NULL;
}

/*
 * ---- quietEnd(handle, id): [messages sent, messages received, milliseconds since the last one
 * arrived] ----
 */

napi_value js_quiet_end(napi_env env, napi_callback_info info) {
  napi_value arguments[2], result;
  void *quiet_data;
  uint32_t id;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  if (napi_get_value_external(env, arguments[0], &quiet_data) != napi_ok ||
      napi_get_value_uint32(env, arguments[1], &id) != napi_ok)
    return throw_errno(env, EINVAL, "quietEnd");
  struct quiet *quiet = quiet_data;
  struct connection **slot = &quiet->connections;
  while (*slot != NULL && (*slot)->id != id) slot = &(*slot)->next;
  struct connection *connection = *slot;
  if (connection == NULL) return throw_errno(env, ENOENT, "quietEnd");
  *slot = connection->next;
  const double values[3] = {connection->sent, connection->received, (double)(now_ms() - connection->received_ms)};
  release_connection(quiet, connection);
  if (napi_create_array_with_length(env, 3, &result) != napi_ok) return NULL;
  for (uint32_t index = 0; index < 3; index++) {
    napi_value value;
    if (napi_create_double(env, values[index], &value) != napi_ok ||
        napi_set_element(env, result, index, value) != napi_ok)
      return NULL;
  }
  return result;
}
