/*
 * The keeper is a small companion process that keeps DNS and the API socket working while the
 * daemon is down, kills tasks that outlive their partition contract, and answers standbys.
 *
 *   keeper.c     the event loop, the held sockets, and exiting
 *   link.c       the protocol between the daemon and the keeper
 *   table.c      the name tables that the daemon sends
 *   queries.c    receives DNS queries and sends the responses, over UDP and TCP
 *   names.c      answers DNS queries as src/network/dns/responder.ts does
 *   forward.c    forwards queries for names outside the swarm
 *   reject.c     the error for API clients while the daemon is down
 *   deadlines.c  kills or resumes tasks whose deadline has passed
 *   witness.c    confirms to a standby that a task is still running
 *   init.c       a second use of the same file: the init process of a container
 */
#ifndef SKEIN_KEEPER_H
#define SKEIN_KEEPER_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/*
 * A daemon replaces a keeper with a lower version. Raise it with every fix that running keepers need, here and
 * in src/host/keeper/keeper-connection.ts. The keeper of release 0.2.0 reports none and counts as 1.
 */
#define KEEPER_VERSION "6"

/* Size limits of a DNS message over UDP: RFC 1035's, and the customary one with RFC 6891. */
#define DATAGRAM_BYTES 512
#define DATAGRAM_BYTES_MAX 1232
/* Size limit of a DNS message over TCP, where it follows a 16-bit length. */
#define STREAM_BYTES_MAX 65535

/*
 * The swarm's networks and the node-local ones have separate resolvers in the daemon, which start
 * and stop independently. Each scope therefore has its own table and its own sockets.
 */
enum scope { SCOPE_SWARM, SCOPE_LOCAL, SCOPES };

/* ---- keeper.c ---- */

/* A descriptor that the event loop polls. `wake` is called when it is readable or at `due_ms`. */
struct watch {
  int fd; /* -1 if the slot is free */
  bool is_off;
  bool is_writing; /* wait until it is writable instead */
  int64_t due_ms; /* 0 for no deadline */
  void (*wake)(struct watch *watch, bool is_due);
  void *data;
};

/* Each use has its own slots, so that neither DNS queries nor API clients can lock the daemon out. */
enum pool { POOL_DAEMON, POOL_HELD, POOL_CLIENTS, POOL_STREAMS, POOL_FORWARDS, POOL_WITNESS };

/* Returns NULL if the pool is full, in which case the caller still owns the descriptor. */
struct watch *watch_begin(enum pool pool, int fd, void (*wake)(struct watch *, bool), void *data);
/* Closes the descriptor. */
void watch_end(struct watch *watch);
int64_t now_ms(void);
/* Reads the start of a file as a string and returns its length, which is 0 on failure. */
size_t read_text(int directory, const char *path, char *text, size_t bytes);

/* Returns the descriptor of the named socket, opening it if necessary, or a negative errno. */
int hold(const char *spec);
void drop(const char *spec);
/* Closes the node-local DNS sockets that the local table does not list. */
void drop_unlisted(void);
/* Records whether the daemon is connected. Either way, the keeper answers DNS queries for now. */
void on_daemon(bool is_here);
/* Selects which process answers the DNS queries of a scope. */
void set_responder(enum scope scope, bool is_daemon);
/* Kills the tasks that have a deadline, removes the socket files and exits. */
_Noreturn void end(void);

/* ---- link.c ---- */

int link_listen(const char *path);
/* Whether any process is connected. */
bool link_has_peers(void);
void link_wake(struct watch *watch, bool is_due);

/* ---- table.c ---- */

/* Starts a new table, which replaces the current one when `table_swap` is called. */
void table_renew(enum scope scope);
void table_swap(enum scope scope);
void table_drop_new(enum scope scope);
/* Whether `table_swap` has completed a table. */
bool table_is_ready(enum scope scope);
/* A NULL value removes the key. */
void table_set(enum scope scope, const char *key, const char *value);
/* Looks up the key formed by joining two strings. Returns NULL if it is not set. */
const char *table_get(enum scope scope, const char *first, const char *second);

/* ---- queries.c ---- */

/* The sender of a query. */
struct client {
  int fd; /* the UDP socket on which the query arrived, or the TCP connection */
  bool is_stream;
  enum scope scope;
  struct sockaddr_in address;
};

/* A DNS message that is being read from a TCP connection, including its length prefix. */
struct frame {
  size_t used;
  uint8_t bytes[2 + STREAM_BYTES_MAX];
};

/* Returns the message's length once it is complete, 0 before that, and -1 if the connection ended. */
int frame_read(int fd, struct frame *frame);
/* Writes a message with its length prefix. Returns false unless all of it was written. */
bool frame_write(int fd, const uint8_t *message, size_t bytes);
void query_receive(int socket, enum scope scope);
void query_accept(int listener, enum scope scope);
void query_respond(const struct client *client, const uint8_t *message, size_t bytes);

/* ---- names.c ---- */

enum { ANSWER_NONE = 0, ANSWER_FORWARD = -1 };

/*
 * Writes the response to a query, at most STREAM_BYTES_MAX bytes, and returns its length. Returns
 * ANSWER_FORWARD for an outside name, and sets `servers` to the caller's own servers or NULL.
 */
int names_answer(const struct client *client, const uint8_t *query, size_t bytes, uint8_t *answer,
                 const char **servers);
/* Writes the response to a query that no upstream server could answer, and returns its length. */
int names_failure(const uint8_t *query, size_t bytes, uint8_t answer[DATAGRAM_BYTES]);
/* Whether a response reports a server failure or a refusal. */
bool names_is_failure(const uint8_t *response);

/* ---- forward.c ---- */

void forward(const struct client *client, const uint8_t *query, size_t bytes, const char *servers);

/* ---- reject.c ---- */

/* Accepts an API client and responds with an error. */
void reject_client(int listener);

/* ---- deadlines.c ---- */

enum presence { PROCESS_GONE, PROCESS_RUNNING, PROCESS_UNKNOWN };

/* Looks up the process with this PID and start time (src/host/process-identity.ts). */
enum presence process_presence(int pid, long long start_time);
/* Creates the timer. Returns 0 or a negative errno. */
int deadlines_open(void);
/* Takes the arguments of the `deadline` command (link.c). Returns 0 or a negative errno. */
int deadline_set(const char *arguments);
/* Takes the arguments of the `thaw` command. */
void deadline_set_thaw(const char *arguments);
void deadline_clear(const char *id);
/* Whether a task that has a deadline is still running. */
bool deadlines_pending(void);
/* Kills or resumes every task that has a deadline. The keeper must call this before it exits. */
void deadlines_expire(void);

/* ---- witness.c ---- */

/* The number of addresses on which standbys get answers. */
#define WITNESS_WATCHES 32

/* Takes the arguments of the `witness` command (link.c). */
void witness_set(char *arguments);

/* ---- init.c ---- */

/* Runs a command as its init process, and returns the exit code. */
int init_run(char **command);

#endif
