/*
 * Forwards queries for names outside the swarm. Each is sent from a new port with a random ID to
 * the caller's servers, or the host's, one after another, over the protocol that the caller used. A
 * response must match the server, port and ID (RFC 5452).
 */
#include "keeper.h"
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>

#define SERVER_TIMEOUT_MS 2000
#define SERVERS_MAX 3
#define ROUNDS 2
#define SERVER_TEXT 64

struct pending {
  struct client client; /* with its own descriptor, since the original may be closed meanwhile */
  struct frame *frame;  /* the response so far; NULL over UDP */
  uint8_t identifier[2]; /* the ID that we sent upstream */
  int tries, servers;
  char server[SERVERS_MAX][SERVER_TEXT];
  size_t bytes;
  uint8_t query[DATAGRAM_BYTES];
};

static int read_servers(char servers[SERVERS_MAX][SERVER_TEXT], const char *configured) {
  int count = 0, end = 0;
  if (configured != NULL) {
    for (; count < SERVERS_MAX && sscanf(configured, " %63s%n", servers[count], &end) == 1; configured += end) count++;
    return count;
  }
  FILE *file = fopen("/etc/resolv.conf", "re");
  if (file == NULL) return 0;
  for (char line[256]; count < SERVERS_MAX && fgets(line, sizeof line, file) != NULL;)
    if (sscanf(line, " nameserver %63s", servers[count]) == 1) count++;
  fclose(file);
  return count;
}

/* Parses `192.0.2.1`, `fd00::1` or `fe80::1%eth0` (RFC 4007), optionally followed by `#<port>`. */
static socklen_t read_address(const char *text, struct sockaddr_storage *address) {
  char host[SERVER_TEXT];
  snprintf(host, sizeof host, "%s", text);
  char *mark = strchr(host, '#');
  if (mark != NULL) *mark = 0;
  in_port_t port = htons(mark == NULL ? 53 : (uint16_t)atoi(mark + 1));
  struct sockaddr_in *four = (struct sockaddr_in *)address;
  struct sockaddr_in6 *six = (struct sockaddr_in6 *)address;
  memset(address, 0, sizeof *address);
  if (inet_pton(AF_INET, host, &four->sin_addr) == 1) {
    four->sin_family = AF_INET;
    four->sin_port = port;
    return sizeof *four;
  }
  char *zone = strchr(host, '%');
  if (zone != NULL) {
    *zone++ = 0;
    six->sin6_scope_id = if_nametoindex(zone);
    if (six->sin6_scope_id == 0) six->sin6_scope_id = (uint32_t)atoi(zone);
  }
  if (inet_pton(AF_INET6, host, &six->sin6_addr) != 1) return 0;
  six->sin6_family = AF_INET6;
  six->sin6_port = port;
  return sizeof *six;
}

static void wake(struct watch *watch, bool is_due);

/* Responds to the client and frees the query. */
static void finish(struct pending *pending, const uint8_t *response, size_t bytes) {
  query_respond(&pending->client, response, bytes);
  close(pending->client.fd);
  free(pending->frame);
  free(pending);
}

/* Tries the next server. Fails the query if no server or no slot is left. */
static void try_next_server(struct pending *pending) {
  int type = pending->client.is_stream ? SOCK_STREAM : SOCK_DGRAM;
  while (pending->tries < ROUNDS * pending->servers) {
    struct sockaddr_storage address;
    socklen_t length = read_address(pending->server[pending->tries++ % pending->servers], &address);
    if (length == 0) continue;
    int fd = socket(address.ss_family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) continue;
    struct watch *watch = watch_begin(POOL_FORWARDS, fd, wake, pending);
    if (watch == NULL) {
      close(fd);
      break;
    }
    if (connect(fd, (struct sockaddr *)&address, length) == 0 || errno == EINPROGRESS) {
      watch->is_writing = true;
      watch->due_ms = now_ms() + SERVER_TIMEOUT_MS;
      return;
    }
    watch_end(watch);
  }
  uint8_t response[DATAGRAM_BYTES];
  finish(pending, response, (size_t)names_failure(pending->query, pending->bytes, response));
}

static bool send_query(int fd, struct pending *pending) {
  uint8_t query[DATAGRAM_BYTES];
  memcpy(query, pending->query, pending->bytes);
  if (getrandom(pending->identifier, 2, GRND_NONBLOCK) == 2) memcpy(query, pending->identifier, 2);
  else memcpy(pending->identifier, query, 2);
  if (pending->frame == NULL) return send(fd, query, pending->bytes, 0) == (ssize_t)pending->bytes;
  pending->frame->used = 0;
  return frame_write(fd, query, pending->bytes);
}

/* Returns the length of the next message and sets `message`. Returns 0 to wait, or -1 on an error. */
static int receive(int fd, struct pending *pending, uint8_t **message) {
  static uint8_t datagram[STREAM_BYTES_MAX]; /* the client chose the size limit, not we */
  *message = pending->frame == NULL ? datagram : pending->frame->bytes + 2;
  if (pending->frame != NULL) return frame_read(fd, pending->frame);
  ssize_t bytes = recv(fd, datagram, sizeof datagram, MSG_DONTWAIT);
  return bytes < 0 && errno == EAGAIN ? 0 : (int)bytes;
}

/* Continues the exchange with the current server. Returns false if that server has failed. */
static bool advance(struct watch *watch, struct pending *pending) {
  if (watch->is_writing) {
    watch->is_writing = false;
    return send_query(watch->fd, pending);
  }
  uint8_t *response;
  int bytes = receive(watch->fd, pending, &response);
  if (bytes < 0) return false;
  if (bytes < 12 || memcmp(response, pending->identifier, 2) != 0 || (response[2] & 0x80) == 0) return true;
  if (names_is_failure(response)) return false;
  memcpy(response, pending->query, 2);
  watch_end(watch);
  finish(pending, response, (size_t)bytes);
  return true;
}

static void wake(struct watch *watch, bool is_due) {
  struct pending *pending = watch->data;
  if (!is_due && advance(watch, pending)) return;
  watch_end(watch);
  try_next_server(pending);
}

void forward(const struct client *client, const uint8_t *query, size_t bytes, const char *servers) {
  struct pending *pending = bytes > DATAGRAM_BYTES ? NULL : calloc(1, sizeof *pending);
  if (pending == NULL) return;
  pending->client = *client;
  pending->client.fd = fcntl(client->fd, F_DUPFD_CLOEXEC, 0);
  pending->bytes = bytes;
  memcpy(pending->query, query, bytes);
  if (client->is_stream) pending->frame = malloc(sizeof *pending->frame);
  bool is_usable = pending->client.fd >= 0 && (!client->is_stream || pending->frame != NULL);
  if (is_usable) pending->servers = read_servers(pending->server, servers);
  try_next_server(pending);
}
