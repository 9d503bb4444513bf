/*
 * The keeper is a small companion process that keeps DNS and the API socket working while the
 * daemon is down.
 *
 *   keeper.c   the event loop, the held sockets, and exiting
 *   link.c     the protocol between the daemon and the keeper
 *   table.c    the name table that the daemon sends
 *   names.c    answers DNS queries as src/network/dns/responder.ts does
 *   forward.c  forwards queries for names outside the swarm
 *   reject.c   the error for API clients while the daemon is down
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
#define KEEPER_VERSION "2"

/* Size limits of a DNS message over UDP: RFC 1035's, and the customary one with RFC 6891. */
#define DATAGRAM_BYTES 512
#define DATAGRAM_BYTES_MAX 1232

/* ---- keeper.c ---- */

/* A descriptor that the event loop polls. `wake` is called when it is readable or at `due_ms`. */
struct watch {
  int fd; /* -1 if the slot is free */
  bool is_off;
  int64_t due_ms; /* 0 for no deadline */
  void (*wake)(struct watch *watch, bool is_due);
  void *data;
};

/* Each use has its own slots, so that neither DNS queries nor API clients can lock the daemon out. */
enum pool { POOL_DAEMON, POOL_CLIENTS, POOL_FORWARDS };

/* Returns NULL if the pool is full, in which case the caller still owns the descriptor. */
struct watch *watch_begin(enum pool pool, int fd, void (*wake)(struct watch *, bool), void *data);
/* Closes the descriptor. */
void watch_end(struct watch *watch);
int64_t now_ms(void);

/* Returns the descriptor of the named socket, opening it if necessary, or a negative errno. */
int hold(const char *spec);
void drop(const char *spec);
/* Records whether the daemon is connected, and whether it answers DNS queries itself. */
void on_daemon(bool is_here, bool answers_names);
/* Removes the socket files and exits. */
_Noreturn void end(void);

/* ---- link.c ---- */

int link_listen(const char *path);
/* Whether any process is connected. */
bool link_has_peers(void);
void link_wake(struct watch *watch, bool is_due);

/* ---- table.c ---- */

/* Starts a new table, which replaces the current one when `table_swap` is called. */
void table_renew(void);
void table_swap(void);
void table_drop_new(void);
/* Whether `table_swap` has completed a table. */
bool table_is_ready(void);
/* A NULL value removes the key. */
void table_set(const char *key, const char *value);
/* Looks up the key formed by joining two strings. Returns NULL if it is not set. */
const char *table_get(const char *first, const char *second);

/* ---- names.c ---- */

enum { ANSWER_NONE = 0, ANSWER_FORWARD = -1 };

/*
 * Writes the response to a query from a task's address and returns its length. Returns
 * ANSWER_FORWARD for an outside name, and sets `servers` to the task's own servers or NULL.
 */
int names_answer(const uint8_t *query, size_t bytes, const char *from, uint8_t *answer, const char **servers);
/* Writes a SERVFAIL response to a query of at most DATAGRAM_BYTES, and returns its length. */
int names_failure(const uint8_t *query, size_t bytes, uint8_t *answer);

/* ---- forward.c ---- */

void forward(int socket, const struct sockaddr_in *client, const uint8_t *query, size_t bytes,
             const char *servers);

/* ---- reject.c ---- */

/* Accepts an API client and responds with an error. */
void reject_client(int listener);

#endif
