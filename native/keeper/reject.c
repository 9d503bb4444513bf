/* Rejects API clients while the daemon is down: each gets an error and is disconnected. */
#define _GNU_SOURCE
#include "keeper.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/* Maximum time for a client to send its request and disconnect. */
#define CLIENT_TIMEOUT_MS 2000

static const char BODY[] =
    "{\"message\":\"the Skein daemon on this node is not running, though its containers are; start it again\"}\n";

static void reject(int fd) {
  char text[512];
  int bytes = snprintf(text, sizeof text,
                       "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n"
                       "Content-Length: %zu\r\nConnection: close\r\n\r\n%s",
                       sizeof BODY - 1, BODY);
  (void)!send(fd, text, (size_t)bytes, MSG_NOSIGNAL | MSG_DONTWAIT);
  shutdown(fd, SHUT_WR);
}

/*
 * Reads until the client disconnects, because closing with unread data would reset the connection.
 */
static void wake(struct watch *watch, bool is_due) {
  char bytes[4096];
  ssize_t length = is_due ? 0 : recv(watch->fd, bytes, sizeof bytes, MSG_DONTWAIT);
  if (length < 0 && errno == EAGAIN) return;
  if (length <= 0) {
    watch_end(watch);
    return;
  }
  /* Every request gets the same response, so send it as soon as the first bytes arrive. */
  if (watch->data == NULL) reject(watch->fd);
  watch->data = watch;
}

void reject_client(int listener) {
  int fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
  if (fd < 0) return;
  struct watch *watch = watch_begin(POOL_CLIENTS, fd, wake, NULL);
  if (watch == NULL) close(fd);
  else watch->due_ms = now_ms() + CLIENT_TIMEOUT_MS;
}
