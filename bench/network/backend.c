/*
 * A minimal HTTP server. One thread and one epoll instance serve a listener in each of the given
 * network namespaces, so three backends cost the same context switches as one. Without a
 * namespace, it listens in its own.
 *
 *   backend PORT [NETNS...]
 *
 * Every request gets the same response, and `Connection: close` is honoured. On SIGUSR1, the server
 * prints the number of connections that each listener has accepted. It assumes that a request ends
 * with an empty line and is never split across reads, which holds for load generators.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { LISTENERS_MAX = 16, EVENTS = 256, BACKLOG = 16384, REQUEST_MAX = 4096 };

#define HEAD "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 13\r\n"
static const char RESPONSE[] = HEAD "\r\nHello, world\n";
static const char CLOSE_RESPONSE[] = HEAD "Connection: close\r\n\r\nHello, world\n";

static int listeners[LISTENERS_MAX];
static unsigned long accepted[LISTENERS_MAX];
static int listener_count;
static volatile sig_atomic_t counts_requested;

static void on_signal(int number) {
  (void)number;
  counts_requested = 1;
}

static void fail(const char *what) {
  perror(what);
  exit(1);
}

static void enter(const char *netns) {
  int namespace = open(netns, O_RDONLY | O_CLOEXEC);
  if (namespace < 0 || setns(namespace, CLONE_NEWNET) != 0) fail(netns);
  close(namespace);
}

static int listen_on(int port) {
  int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  int one = 1;
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons((unsigned short)port)};
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
  if (bind(fd, (struct sockaddr *)&address, sizeof address) != 0) fail("bind");
  if (listen(fd, BACKLOG) != 0) fail("listen");
  return fd;
}

static void watch(int epoll, int fd) {
  struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};
  if (epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &event) != 0) fail("epoll_ctl");
}

static int listener_index(int fd) {
  for (int index = 0; index < listener_count; index += 1)
    if (listeners[index] == fd) return index;
  return -1;
}

static void accept_all(int epoll, int index) {
  for (;;) {
    int fd = accept4(listeners[index], NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd < 0) return;
    int one = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    accepted[index] += 1;
    watch(epoll, fd);
  }
}

static void respond(int fd) {
  char request[REQUEST_MAX + 1];
  ssize_t count = read(fd, request, REQUEST_MAX);
  if (count < 0 && errno == EAGAIN) return;
  if (count <= 0) {
    close(fd);
    return;
  }
  request[count] = '\0';
  if (strstr(request, "Connection: close") != NULL) {
    if (write(fd, CLOSE_RESPONSE, sizeof CLOSE_RESPONSE - 1) < 0) perror("write");
    close(fd);
    return;
  }
  for (char *end = strstr(request, "\r\n\r\n"); end != NULL; end = strstr(end + 4, "\r\n\r\n"))
    if (write(fd, RESPONSE, sizeof RESPONSE - 1) < 0) return;
}

static void print_counts(void) {
  counts_requested = 0;
  for (int index = 0; index < listener_count; index += 1) printf("%lu ", accepted[index]);
  printf("\n");
  fflush(stdout);
}

int main(int argc, char **argv) {
  if (argc < 2 || argc - 2 > LISTENERS_MAX) return 2;
  signal(SIGPIPE, SIG_IGN);
  struct sigaction action = {.sa_handler = on_signal};
  sigaction(SIGUSR1, &action, NULL);
  // Block SIGUSR1 except in epoll_pwait. Otherwise a signal that arrives between checking the flag
  // and waiting would be missed.
  sigset_t blocked;
  sigset_t waiting;
  sigemptyset(&blocked);
  sigaddset(&blocked, SIGUSR1);
  sigprocmask(SIG_BLOCK, &blocked, &waiting);
  int epoll = epoll_create1(EPOLL_CLOEXEC);
  do {
    if (argc > 2) enter(argv[2 + listener_count]);
    listeners[listener_count] = listen_on(atoi(argv[1]));
    watch(epoll, listeners[listener_count]);
    listener_count += 1;
  } while (2 + listener_count < argc);
  print_counts();
  for (;;) {
    struct epoll_event events[EVENTS];
    int ready = epoll_pwait(epoll, events, EVENTS, -1, &waiting);
    if (counts_requested) print_counts();
    for (int n = 0; n < ready; n += 1) {
      int index = listener_index(events[n].data.fd);
      if (index >= 0) accept_all(epoll, index);
      else respond(events[n].data.fd);
    }
  }
}
