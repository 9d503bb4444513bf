/*
 * ICMP echo requests (RFC 792). The remote kernel replies even if no daemon is running there. Only
 * replies are read, and only their sender, length, identifier and sequence number.
 */
#include "native.h"
#include <arpa/inet.h>
#include <errno.h>
#include <linux/icmp.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#ifndef SOL_RAW
#define SOL_RAW 255
#endif

#define ADDRESS_BYTES 4
/* Offsets of the source address in an IP header, and of the identifier in an ICMP message. */
#define SENDER_AT 12
#define NUMBERS_AT 4

/*
 * Opens a socket bound to an address in the calling thread's namespace. Its packets are never
 * fragmented.
 */
int ping_open(const char *address) {
  struct sockaddr_in own;
  memset(&own, 0, sizeof own);
  own.sin_family = AF_INET;
  if (inet_pton(AF_INET, address, &own.sin_addr) != 1) return -EINVAL;
  int fd = socket(AF_INET, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_ICMP);
  if (fd < 0) return -errno;
  struct icmp_filter others = {.data = ~(1u << ICMP_ECHOREPLY)};
  int no_fragments = IP_PMTUDISC_PROBE;
  if (setsockopt(fd, SOL_RAW, ICMP_FILTER, &others, sizeof others) == 0 &&
      setsockopt(fd, IPPROTO_IP, IP_MTU_DISCOVER, &no_fragments, sizeof no_fragments) == 0 &&
      bind(fd, (struct sockaddr *)&own, sizeof own) == 0)
    return fd;
  int error = errno;
  close(fd);
  return -error;
}

/* Sends a message. `data` starts with the destination address. */
ssize_t ping_write(int fd, const uint8_t *data, size_t bytes) {
  struct sockaddr_in to;
  memset(&to, 0, sizeof to);
  to.sin_family = AF_INET;
  if (bytes < ADDRESS_BYTES) return errno = EINVAL, -1;
  memcpy(&to.sin_addr, data, ADDRESS_BYTES);
  return sendto(fd, data + ADDRESS_BYTES, bytes - ADDRESS_BYTES, 0, (struct sockaddr *)&to, sizeof to);
}

/*
 * Reduces a reply to ten big-endian bytes: sender address, packet length, identifier and sequence
 * number.
 */
ssize_t ping_read(int fd, uint8_t *buffer) {
  ssize_t got = recv(fd, buffer, DATAGRAM_BYTES_MAX, MSG_DONTWAIT);
  if (got < 0) return -errno;
  ssize_t message = got > 0 ? (buffer[0] & 15) * 4 : 0;
  if (message < SENDER_AT + ADDRESS_BYTES || got < message + NUMBERS_AT + 4) return 0;
  uint8_t reply[10];
  memcpy(reply, buffer + SENDER_AT, ADDRESS_BYTES);
  reply[4] = (uint8_t)(got >> 8);
  reply[5] = (uint8_t)got;
  memcpy(reply + 6, buffer + message + NUMBERS_AT, 4);
  memcpy(buffer, reply, sizeof reply);
  return sizeof reply;
}
