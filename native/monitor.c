/*
 * Delivers multicast events and device frames. One thread per socket reads from the kernel and
 * passes the data to JavaScript in order, several datagrams at a time. If JavaScript is slow, the
 * thread blocks and the kernel's buffer overflows. The callback then receives (empty, ENOBUFS) and
 * must read the kernel's state again.
 *
 * The thread-safe function has two owners, the JavaScript thread and the reader. Each releases it
 * once.
 */
#include "native.h"
#include <errno.h>
#include <linux/netlink.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>

/* Maximum number of chunks queued for JavaScript. Further data waits in the kernel's buffer. */
#define QUEUED_CHUNKS_MAX 64
/* A chunk is delivered when it reaches this size or the kernel has nothing more queued. */
#define CHUNK_BYTES (64u << 10)

struct monitor {
  pthread_t thread;
  napi_threadsafe_function function;
  read_function *read;
  int fd, wake;
  pthread_mutex_t gate; /* held by the JavaScript thread while `paused`; the reader waits for it */
  bool paused;
};

struct chunk {
  int error; /* positive errno or 0 */
  size_t bytes;
  uint8_t data[];
};

/* Calls the JavaScript callback with (bytes, errno). `env` is NULL during teardown. */
static void deliver(napi_env env, napi_value callback, void *context, void *data) {
  (void)context;
  struct chunk *chunk = data;
  napi_value receiver, arguments[2];
  if (env != NULL && callback != NULL && napi_get_undefined(env, &receiver) == napi_ok &&
      napi_create_buffer_copy(env, chunk->bytes, chunk->data, NULL, &arguments[0]) == napi_ok &&
      napi_create_int32(env, chunk->error, &arguments[1]) == napi_ok)
    (void)napi_call_function(env, receiver, callback, 2, arguments, NULL);
  free(chunk);
}

/* Reads one netlink datagram. Returns 0 for one that did not come from the kernel. */
ssize_t netlink_read(int fd, uint8_t *data) {
  struct sockaddr_nl from;
  memset(&from, 0, sizeof from);
  struct iovec buffer = {.iov_base = data, .iov_len = DATAGRAM_BYTES_MAX};
  struct msghdr header = {
      .msg_name = &from, .msg_namelen = sizeof from, .msg_iov = &buffer, .msg_iovlen = 1};
  ssize_t got = recvmsg(fd, &header, MSG_DONTWAIT);
  if (got < 0) return -errno;
  if (header.msg_namelen != sizeof from || from.nl_pid != 0) return 0;
  return header.msg_flags & MSG_TRUNC ? -EMSGSIZE : got;
}

/* Reads until the chunk has CHUNK_BYTES or nothing is queued. Returns 0 or a negative errno. */
static int fill(const struct monitor *monitor, struct chunk *chunk) {
  while (chunk->bytes < CHUNK_BYTES) {
    ssize_t got = monitor->read(monitor->fd, chunk->data + chunk->bytes);
    if (got == -EAGAIN) return 0;
    if (got < 0 && got != -EINTR) return (int)got;
    if (got > 0) chunk->bytes += (size_t)got;
  }
  return 0;
}

static napi_status hand_over(const struct monitor *monitor, const uint8_t *data, size_t bytes, int error) {
  struct chunk *chunk = malloc(sizeof *chunk + bytes);
  if (chunk == NULL) return napi_generic_failure;
  chunk->error = error;
  chunk->bytes = bytes;
  if (bytes > 0) memcpy(chunk->data, data, bytes);
  napi_status status = napi_call_threadsafe_function(monitor->function, chunk, napi_tsfn_blocking);
  if (status != napi_ok) free(chunk);
  return status;
}

/*
 * Reports ENOBUFS and EMSGSIZE and keeps reading. Any other error is reported and ends the
 * subscription.
 */
static napi_status read_and_hand_over(const struct monitor *monitor, struct chunk *chunk, bool *ended) {
  chunk->bytes = 0;
  int result = fill(monitor, chunk);
  napi_status status = napi_ok;
  if (chunk->bytes > 0) status = hand_over(monitor, chunk->data, chunk->bytes, 0);
  if (status == napi_ok && result < 0) status = hand_over(monitor, NULL, 0, -result);
  *ended = result < 0 && result != -ENOBUFS && result != -EMSGSIZE;
  return status;
}

static void *monitor_main(void *data) {
  struct monitor *monitor = data;
  struct chunk *chunk = malloc(sizeof *chunk + CHUNK_BYTES + DATAGRAM_BYTES_MAX);
  napi_status status = napi_ok;
  bool ended = false;
  if (chunk == NULL) status = hand_over(monitor, NULL, 0, ENOMEM);
  while (chunk != NULL && status == napi_ok && !ended) {
    pthread_mutex_lock(&monitor->gate);
    pthread_mutex_unlock(&monitor->gate);
    struct pollfd fds[2] = {{.fd = monitor->fd, .events = POLLIN},
                            {.fd = monitor->wake, .events = POLLIN}};
    if (poll(fds, 2, -1) < 0 && errno != EINTR) break;
    if (fds[1].revents != 0) break;
    if (fds[0].revents != 0) status = read_and_hand_over(monitor, chunk, &ended);
  }
  free(chunk);
  /* A call that returned "closing" has already released the function. */
  if (status != napi_closing)
    (void)napi_release_threadsafe_function(monitor->function, napi_tsfn_release);
  return NULL;
}

static int start_thread(struct monitor *monitor) {
  sigset_t all, before;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  int error = pthread_create(&monitor->thread, NULL, monitor_main, monitor);
  pthread_sigmask(SIG_SETMASK, &before, NULL);
  return error;
}

/* Starts delivery, without keeping the process alive. Returns 0 or a positive errno. */
int monitor_start(napi_env env, struct nl_socket *socket, napi_value callback) {
  struct monitor *monitor = calloc(1, sizeof *monitor);
  if (monitor == NULL) return ENOMEM;
  monitor->gate = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
  monitor->read = socket->read;
  monitor->fd = socket->fd;
  monitor->wake = socket->wake;
  napi_value name;
  if (napi_create_string_utf8(env, "netlink events", NAPI_AUTO_LENGTH, &name) != napi_ok ||
      napi_create_threadsafe_function(env, callback, NULL, name, QUEUED_CHUNKS_MAX, 2, NULL, NULL, NULL,
                                      deliver, &monitor->function) != napi_ok) {
    free(monitor);
    return ENOMEM;
  }
  (void)napi_unref_threadsafe_function(env, monitor->function);
  int error = start_thread(monitor);
  if (error != 0) {
    (void)napi_release_threadsafe_function(monitor->function, napi_tsfn_release);
    (void)napi_release_threadsafe_function(monitor->function, napi_tsfn_abort);
    free(monitor);
    return error;
  }
  socket->monitor = monitor;
  return 0;
}

/* Stops or resumes reading. Chunks that were already read are still delivered. */
void monitor_set_paused(struct monitor *monitor, bool paused) {
  if (monitor->paused == paused) return;
  monitor->paused = paused;
  if (paused) pthread_mutex_lock(&monitor->gate);
  else pthread_mutex_unlock(&monitor->gate);
}

/*
 * The socket's `wake` is already readable. The abort unblocks a reader waiting on a full queue, so
 * the join completes.
 */
void monitor_stop(struct nl_socket *socket) {
  struct monitor *monitor = socket->monitor;
  socket->monitor = NULL;
  monitor_set_paused(monitor, false);
  (void)napi_release_threadsafe_function(monitor->function, napi_tsfn_abort);
  pthread_join(monitor->thread, NULL);
  free(monitor);
}
