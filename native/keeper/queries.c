/* Receives DNS queries and sends the responses, over UDP (RFC 1035) and TCP (RFC 7766). */
#define _GNU_SOURCE
#include "keeper.h"
#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#define STREAM_IDLE_TIMEOUT_MS 10000

struct stream {
  struct client client;
  struct frame frame;
};

int frame_read(int fd, struct frame *frame) {
  for (;;) {
    size_t length = frame->used < 2 ? 0 : (size_t)(frame->bytes[0] << 8 | frame->bytes[1]);
    if (frame->used == 2 + length) {
      frame->used = 0;
      return length == 0 ? -1 : (int)length;
    }
    ssize_t bytes = recv(fd, frame->bytes + frame->used, 2 + length - frame->used, MSG_DONTWAIT);
    if (bytes <= 0) return bytes < 0 && errno == EAGAIN ? 0 : -1;
    frame->used += (size_t)bytes;
  }
}

bool frame_write(int fd, const uint8_t *message, size_t bytes) {
  uint8_t prefix[2] = {(uint8_t)(bytes >> 8), (uint8_t)bytes};
  struct iovec parts[] = {{prefix, sizeof prefix}, {(void *)message, bytes}};
  return writev(fd, parts, 2) == (ssize_t)(sizeof prefix + bytes);
}

void query_respond(const struct client *client, const uint8_t *message, size_t bytes) {
  if (!client->is_stream)
    sendto(client->fd, message, bytes, MSG_DONTWAIT, (const struct sockaddr *)&client->address,
           sizeof client->address);
  else if (!frame_write(client->fd, message, bytes))
    shutdown(client->fd, SHUT_RDWR); /* the client does not read its responses */
}

static void handle(const struct client *client, const uint8_t *query, size_t bytes) {
  static uint8_t answer[STREAM_BYTES_MAX];
  const char *servers = NULL;
  int result = names_answer(client, query, bytes, answer, &servers);
  if (result == ANSWER_FORWARD) forward(client, query, bytes, servers);
  else if (result > 0) query_respond(client, answer, (size_t)result);
}

void query_receive(int socket, enum scope scope) {
  uint8_t query[DATAGRAM_BYTES];
  struct client client = {.fd = socket, .scope = scope};
  socklen_t length = sizeof client.address;
  ssize_t bytes = recvfrom(socket, query, sizeof query, MSG_DONTWAIT, (struct sockaddr *)&client.address, &length);
  if (bytes > 0) handle(&client, query, (size_t)bytes);
}

static void on_stream(struct watch *watch, bool is_due) {
  struct stream *stream = watch->data;
  int bytes = is_due ? -1 : frame_read(watch->fd, &stream->frame);
  if (bytes < 0) {
    watch_end(watch);
    free(stream);
  } else if (bytes > 0) {
    watch->due_ms = now_ms() + STREAM_IDLE_TIMEOUT_MS;
    handle(&stream->client, stream->frame.bytes + 2, (size_t)bytes);
  }
}

void query_accept(int listener, enum scope scope) {
  struct client client = {.is_stream = true, .scope = scope};
  socklen_t length = sizeof client.address;
  client.fd = accept4(listener, (struct sockaddr *)&client.address, &length, SOCK_CLOEXEC | SOCK_NONBLOCK);
  if (client.fd < 0) return;
  struct stream *stream = malloc(sizeof *stream);
  struct watch *watch = stream == NULL ? NULL : watch_begin(POOL_STREAMS, client.fd, on_stream, stream);
  if (watch == NULL) {
    free(stream);
    close(client.fd);
    return;
  }
  /* Responses are written without waiting, so the buffer must hold the largest one. */
  int buffer_bytes = sizeof stream->frame;
  setsockopt(client.fd, SOL_SOCKET, SO_SNDBUF, &buffer_bytes, sizeof buffer_bytes);
  stream->client = client;
  stream->frame.used = 0;
  watch->due_ms = now_ms() + STREAM_IDLE_TIMEOUT_MS;
}
