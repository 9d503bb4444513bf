/*
 * A TAP device, which exchanges Ethernet frames with this process (drivers/net/tun.c). Each frame
 * is preceded by a `struct virtio_net_hdr`, so a TCP segment of up to 64 KiB passes as one frame,
 * and checksums are left to the receiving end.
 */
#include "native.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define LENGTH_BYTES 4

/*
 * Opens the device in the calling thread's namespace, creating it if necessary. The device and its
 * routes persist after it is closed, and frames sent to it are then dropped.
 */
int tap_open(const char *name) {
  struct ifreq request;
  memset(&request, 0, sizeof request);
  if (strlen(name) >= sizeof request.ifr_name) return -EINVAL;
  memcpy(request.ifr_name, name, strlen(name));
  request.ifr_flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR;
  int fd = open("/dev/net/tun", O_RDWR | O_CLOEXEC | O_NONBLOCK);
  if (fd < 0) return -errno;
  if (ioctl(fd, TUNSETIFF, &request) == 0 && ioctl(fd, TUNSETPERSIST, 1ul) == 0 &&
      ioctl(fd, TUNSETOFFLOAD, (unsigned long)(TUN_F_CSUM | TUN_F_TSO4 | TUN_F_TSO6)) == 0)
    return fd;
  int error = errno;
  close(fd);
  return -error;
}

/* Reads one frame with its header, prefixed with their big-endian length. */
ssize_t tap_read(int fd, uint8_t *buffer) {
  ssize_t got = read(fd, buffer + LENGTH_BYTES, DATAGRAM_BYTES_MAX - LENGTH_BYTES);
  if (got < 0) return -errno;
  for (int index = 0; index < LENGTH_BYTES; index++)
    buffer[index] = (uint8_t)((size_t)got >> (8 * (LENGTH_BYTES - 1 - index)));
  return got + LENGTH_BYTES;
}
