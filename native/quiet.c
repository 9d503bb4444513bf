/*
 * Keepalives for idle connections, on which both ends only prove that they are alive. The messages
 * are encrypted in advance (src/mesh/transport/idle-keepalive.ts), so no JavaScript runs for them:
 * each is written when it is due, and incoming bytes are compared with the expected message. Any
 * other data is left unread, and JavaScript is notified.
 *
 * This runs on the environment's event loop rather than a thread, so a process with a stalled loop
 * stops sending keepalives. Every program that has Node-API also exports libuv's functions. The
 * code does not depend on the layout or even the size of libuv's structures.
 */
#include "native.h"
#include <errno.h>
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

/* libuv 1: `uv_handle_type`, `uv_poll_event`. */
#define UV_POLL 8
#define UV_READABLE 1
#define LIBUV extern __attribute__((weak, visibility("default")))
LIBUV unsigned uv_version(void);
LIBUV size_t uv_handle_size(int type);
LIBUV int uv_poll_init(struct uv_loop_s *loop, void *poll, int fd);
LIBUV int uv_poll_start(void *poll, int events, void (*ready)(void *poll, int status, int events));
LIBUV void uv_unref(void *handle);
LIBUV void uv_close(void *handle, void (*closed)(void *handle));
LIBUV void uv_handle_set_data(void *handle, void *data);
LIBUV void *uv_handle_get_data(const void *handle);

struct line {
  struct line *next;
  uint32_t id;
  int fd;            /* a duplicate, because the original descriptor may be closed and its number reused */
  uint8_t *messages; /* `count` messages to send, followed by `count` messages to expect */
  uint32_t count, sent, received;
  int64_t beat_ms, after_ms; /* send every `beat_ms`, at an offset of `after_ms` into the interval */
  int64_t silent_ms;         /* report the connection after this much silence */
  int64_t sent_ms, heard_ms, looked_ms;
  bool ended; /* the connection has been handed back to JavaScript */
};

struct quiet {
  void *poll; /* watches `events`, which watches `timer` and the lines */
  int events, timer;
  bool closing;
  uint32_t last_id;
  struct line *lines;
  napi_threadsafe_function tell;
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
static int64_t beat_age_ms(const struct line *line) {
  return (clock_ms(CLOCK_REALTIME) + line->beat_ms - line->after_ms) % line->beat_ms;
}

/* Whether enough time has passed since the last keepalive to send another at `at`. */
static bool may_say(const struct line *line, int64_t at) { return at - line->sent_ms >= line->beat_ms / 4; }

/* Hands the connection back to JavaScript, leaving any unread data in the socket. */
static void end(struct quiet *quiet, struct line *line) {
  if (line->ended) return;
  line->ended = true;
  (void)epoll_ctl(quiet->events, EPOLL_CTL_DEL, line->fd, NULL);
  (void)napi_call_threadsafe_function(quiet->tell, (void *)(uintptr_t)line->id, napi_tsfn_nonblocking);
}

static void say(struct quiet *quiet, struct line *line, int64_t now) {
  const uint8_t *message = line->messages + line->sent * MESSAGE_BYTES;
  ssize_t wrote = line->sent == line->count ? 0 : send(line->fd, message, MESSAGE_BYTES, MSG_DONTWAIT | MSG_NOSIGNAL);
  if (wrote == (ssize_t)MESSAGE_BYTES) line->sent++;
  else if (wrote > 0) (void)shutdown(line->fd, SHUT_RDWR); /* A partial write corrupts the stream. */
  if (wrote == (ssize_t)MESSAGE_BYTES) line->sent_ms = now;
  else end(quiet, line);
}

/*
 * Consumes the expected keepalives. A single one does not wake the process, so it is found when we
 * send our own, and we only know that it arrived at `since` or later.
 */
static void hear(struct quiet *quiet, struct line *line, int64_t since) {
  uint8_t bytes[READ_MESSAGES * MESSAGE_BYTES];
  while (!line->ended) {
    ssize_t there = recv(line->fd, bytes, sizeof bytes, MSG_PEEK | MSG_DONTWAIT);
    if (there < 0 && errno == EAGAIN) return;
    const uint8_t *expected = line->messages + (line->count + line->received) * MESSAGE_BYTES;
    size_t known = 0, left = line->count - line->received;
    while (known < left && (ssize_t)((known + 1) * MESSAGE_BYTES) <= there &&
           memcmp(bytes + known * MESSAGE_BYTES, expected + known * MESSAGE_BYTES, MESSAGE_BYTES) == 0)
      known++;
    if (known > 0 && recv(line->fd, bytes, known * MESSAGE_BYTES, MSG_DONTWAIT) > 0) {
      line->received += (uint32_t)known;
      if (since > line->heard_ms) line->heard_ms = since;
    }
    if ((ssize_t)(known * MESSAGE_BYTES) != there || known == 0) end(quiet, line);
    else if (known < READ_MESSAGES) return;
  }
}

/* Receives, checks for silence and sends if due. Returns the time of the next check. */
static int64_t look_at(struct quiet *quiet, struct line *line, int64_t now) {
  /* Messages that arrived while this process was busy could not be read in time. */
  bool is_late = now - line->looked_ms > 2 * line->beat_ms;
  hear(quiet, line, is_late ? now : line->looked_ms);
  line->looked_ms = now;
  if (now - line->heard_ms >= line->silent_ms) end(quiet, line);
  int64_t beat = now - beat_age_ms(line);
  if (!line->ended && may_say(line, beat)) say(quiet, line, now);
  if (line->ended) return INT64_MAX;
  int64_t next = beat + line->beat_ms, late = line->heard_ms + line->silent_ms;
  if (!may_say(line, next)) next += line->beat_ms;
  return next < late ? next : late;
}

static void look(struct quiet *quiet) {
  int64_t now = now_ms(), next = INT64_MAX;
  for (struct line *line = quiet->lines; line != NULL; line = line->next) {
    int64_t due = line->ended ? INT64_MAX : look_at(quiet, line, now);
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
    if (ready[index].data.ptr != NULL) hear(quiet, ready[index].data.ptr, now_ms());
    else is_due = read(quiet->timer, &times, sizeof times) > 0;
  }
  if (is_due) look(quiet);
}

/* Sets how many bytes must arrive before the socket becomes readable. */
static int set_least_bytes(int fd, int bytes) { return setsockopt(fd, SOL_SOCKET, SO_RCVLOWAT, &bytes, sizeof bytes); }

static void release_line(struct quiet *quiet, struct line *line) {
  if (!line->ended) (void)epoll_ctl(quiet->events, EPOLL_CTL_DEL, line->fd, NULL);
  (void)set_least_bytes(line->fd, 1);
  close(line->fd);
  free(line->messages);
  free(line);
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
  while (quiet->lines != NULL) {
    struct line *line = quiet->lines;
    quiet->lines = line->next;
    release_line(quiet, line);
  }
  uv_close(quiet->poll, on_closed);
}

/* The environment is being torn down, which also releases `notify`. */
static void on_cleanup(napi_async_cleanup_hook_handle hook, void *data) {
  (void)hook;
  shut(data);
}

static int start(napi_env env, struct quiet *quiet) {
  struct uv_loop_s *loop;
  struct epoll_event timer = {.events = EPOLLIN};
  if (uv_version == NULL || uv_version() >> 16 != 1 || napi_get_uv_event_loop(env, &loop) != napi_ok) return ENOSYS;
  quiet->events = epoll_create1(EPOLL_CLOEXEC);
  quiet->timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
  if (quiet->events < 0 || quiet->timer < 0) return errno;
  if (epoll_ctl(quiet->events, EPOLL_CTL_ADD, quiet->timer, &timer) < 0) return errno;
  quiet->poll = calloc(1, uv_handle_size(UV_POLL));
  if (quiet->poll == NULL) return ENOMEM;
  int error = uv_poll_init(loop, quiet->poll, quiet->events);
  if (error == 0) return 0;
  free(quiet->poll);
  return -error;
}

napi_value js_quiet_open(napi_env env, napi_callback_info info) {
  napi_value callback, name, handle;
  if (!read_arguments(env, info, 1, &callback)) return NULL;
  struct quiet *quiet = calloc(1, sizeof *quiet);
  if (quiet == NULL) return throw_errno(env, ENOMEM, "quietOpen");
  quiet->events = quiet->timer = -1;
  int error = 0;
  if (napi_create_string_utf8(env, "quiet lines", NAPI_AUTO_LENGTH, &name) != napi_ok ||
      napi_create_threadsafe_function(env, callback, NULL, name, 0, 1, NULL, NULL, NULL, call_on_end,
                                      &quiet->tell) != napi_ok)
    error = EINVAL;
  if (error == 0 && (error = start(env, quiet)) != 0) (void)napi_release_threadsafe_function(quiet->tell, napi_tsfn_abort);
  if (error != 0) {
    if (quiet->events >= 0) close(quiet->events);
    if (quiet->timer >= 0) close(quiet->timer);
    free(quiet);
    return throw_errno(env, error, "quietOpen");
  }
  (void)napi_unref_threadsafe_function(env, quiet->tell);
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
  (void)napi_release_threadsafe_function(quiet->tell, napi_tsfn_abort);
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
  struct line *line = calloc(1, sizeof *line);
  if (line == NULL) return throw_errno(env, ENOMEM, "quietBegin");
  if (napi_get_value_external(env, arguments[0], &quiet_data) != napi_ok ||
      napi_get_value_int32(env, arguments[1], &fd) != napi_ok ||
      napi_get_value_int64(env, arguments[3], &line->beat_ms) != napi_ok ||
      napi_get_value_int64(env, arguments[4], &line->after_ms) != napi_ok ||
      napi_get_value_int64(env, arguments[5], &line->silent_ms) != napi_ok || line->beat_ms <= 0) {
    free(line);
    return throw_errno(env, EINVAL, "quietBegin");
  }
  struct quiet *quiet = quiet_data;
  line->messages = read_bytes(env, arguments[2], &bytes, &error);
  line->fd = error == 0 ? dup(fd) : -1;
  if (error == 0 && line->fd < 0) error = errno;
  struct epoll_event event = {.events = EPOLLIN | EPOLLRDHUP, .data.ptr = line};
  if (error == 0 && set_least_bytes(line->fd, MESSAGE_BYTES + 1) < 0) error = errno;
  if (error == 0 && epoll_ctl(quiet->events, EPOLL_CTL_ADD, line->fd, &event) < 0) error = errno;
  if (error != 0) {
    if (line->fd >= 0) close(line->fd);
    free(line->messages);
    free(line);
    return throw_errno(env, error, "quietBegin");
  }
  line->count = (uint32_t)(bytes / MESSAGE_BYTES / 2);
  line->id = ++quiet->last_id;
  line->heard_ms = line->sent_ms = line->looked_ms = now_ms();
  line->next = quiet->lines;
  quiet->lines = line;
  look(quiet);
  return napi_create_uint32(env, line->id, &id) == napi_ok ? id : NULL;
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
  struct line **place = &quiet->lines;
  while (*place != NULL && (*place)->id != id) place = &(*place)->next;
  struct line *line = *place;
  if (line == NULL) return throw_errno(env, ENOENT, "quietEnd");
  *place = line->next;
  const double values[3] = {line->sent, line->received, (double)(now_ms() - line->heard_ms)};
  release_line(quiet, line);
  if (napi_create_array_with_length(env, 3, &result) != napi_ok) return NULL;
  for (uint32_t index = 0; index < 3; index++) {
    napi_value value;
    if (napi_create_double(env, values[index], &value) != napi_ok ||
        napi_set_element(env, result, index, value) != napi_ok)
      return NULL;
  }
  return result;
}
