/*
 * Forwards queries for names outside the swarm. Each is sent from a new port with a random ID to
 * the caller's servers, or the host's, one after another. A response must match the server, port
 * and ID (RFC 5452).
 */
#include "keeper.h"
#include <arpa/inet.h>
#include <errno.h>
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
  int socket; /* the socket on which the query arrived */
  struct sockaddr_in client;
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

/* Parses `192.0.2.1` or `fd00::1`, optionally followed by `#<port>`. */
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
  if (inet_pton(AF_INET6, host, &six->sin6_addr) != 1) return 0;
  six->sin6_family = AF_INET6;
  six->sin6_port = port;
  return sizeof *six;
}

static void wake(struct watch *watch, bool is_due);

static void fail(struct pending *pending) {
  uint8_t response[DATAGRAM_BYTES];
  int bytes = names_failure(pending->query, pending->bytes, response);
  sendto(pending->socket, response, (size_t)bytes, MSG_DONTWAIT, (struct sockaddr *)&pending->client,
         sizeof pending->client);
  free(pending);
}

/* Tries the next server. Fails the query if no server or no slot is left. */
static void try_next_server(struct pending *pending) {
  while (pending->tries < ROUNDS * pending->servers) {
    struct sockaddr_storage address;
    socklen_t length = read_address(pending->server[pending->tries++ % pending->servers], &address);
    if (length == 0) continue;
    int fd = socket(address.ss_family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) break;
    struct watch *watch = watch_begin(POOL_FORWARDS, fd, wake, pending);
    if (watch == NULL) {
      close(fd);
      break;
    }
    uint8_t query[DATAGRAM_BYTES];
    memcpy(query, pending->query, pending->bytes);
    if (getrandom(pending->identifier, 2, GRND_NONBLOCK) == 2) memcpy(query, pending->identifier, 2);
    else memcpy(pending->identifier, query, 2);
    if (connect(fd, (struct sockaddr *)&address, length) == 0 &&
        send(fd, query, pending->bytes, 0) == (ssize_t)pending->bytes) {
      watch->due_ms = now_ms() + SERVER_TIMEOUT_MS;
      return;
    }
    watch_end(watch);
  }
  fail(pending);
}

static void wake(struct watch *watch, bool is_due) {
  struct pending *pending = watch->data;
  uint8_t response[DATAGRAM_BYTES_MAX];
  if (!is_due) {
    ssize_t bytes = recv(watch->fd, response, sizeof response, MSG_DONTWAIT);
    if (bytes >= 12 && memcmp(response, pending->identifier, 2) == 0 && (response[2] & 0x80) != 0) {
      memcpy(response, pending->query, 2);
      sendto(pending->socket, response, (size_t)bytes, MSG_DONTWAIT, (struct sockaddr *)&pending->client,
             sizeof pending->client);
      watch_end(watch);
      free(pending);
      return;
    }
    if (bytes >= 0 || errno == EAGAIN) return; /* not the response */
  }
  watch_end(watch);
  try_next_server(pending);
}

void forward(int socket, const struct sockaddr_in *client, const uint8_t *query, size_t bytes,
             const char *servers) {
  struct pending *pending = calloc(1, sizeof *pending);
  if (pending == NULL || bytes > sizeof pending->query) {
    free(pending);
    return;
  }
  pending->socket = socket;
  pending->client = *client;
  pending->bytes = bytes;
  memcpy(pending->query, query, bytes);
  pending->servers = read_servers(pending->server, servers);
  try_next_server(pending);
}
