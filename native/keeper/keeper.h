/*
 * The keeper: a small process beside the daemon that holds what must go on while the daemon is away.
 *
 *   keeper.c   the event loop, the sockets that it holds, and its end
 *   link.c     what the daemon tells it and asks of it
 *   table.c    what it was told, by key
 *   names.c    one question, one answer, as src/network/dns/responder.ts gives it
 *   forward.c  questions about names outside the swarm
 *   refusal.c  what clients of the API are told when the daemon stays away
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

/* Bytes of a question or answer by datagram (RFC 1035, and RFC 6891's customary size). */
#define DATAGRAM_BYTES 512
#define DATAGRAM_BYTES_MAX 1232

/* ---- keeper.c ---- */

/* A descriptor that the loop looks at. `wake` is called when it can be read, or `due_ms` has come. */
struct watch {
  int fd; /* -1: free */
  bool is_off;
  int64_t due_ms; /* 0: never */
  void (*wake)(struct watch *watch, bool is_due);
  void *data;
};

/* Each use has its own slots, so that neither DNS queries nor API clients can lock the daemon out. */
enum pool { POOL_DAEMON, POOL_CLIENTS, POOL_FORWARDS };

/* NULL when the pool is full; the descriptor is the caller's then. */
struct watch *watch_begin(enum pool pool, int fd, void (*wake)(struct watch *, bool), void *data);
/* Closes the descriptor. */
void watch_end(struct watch *watch);
int64_t now_ms(void);

/* The descriptor of the socket that `what` names, opened if need be; a negative errno. */
int hold(const char *what);
void drop(const char *what);
/* The daemon serves, answers names itself (or does not), or is gone. */
void on_daemon(bool is_here, bool answers_names);
/* Ends the process and removes its socket files. */
_Noreturn void end(void);

/* ---- link.c ---- */

int link_listen(const char *path);
/* Whether anybody has called and not hung up. */
bool link_has_peers(void);
void link_wake(struct watch *watch, bool is_due);

/* ---- table.c ---- */

/* What is told from now on counts when `table_swap` is called, and replaces all that was told before. */
void table_renew(void);
void table_swap(void);
void table_drop_new(void);
/* Whether `table_swap` has completed a table. */
bool table_is_ready(void);
/* A NULL value removes the key. */
void table_set(const char *key, const char *value);
/* The value of a key that is made of two parts; NULL when there is none. */
const char *table_get(const char *first, const char *second);

/* ---- names.c ---- */

enum { ANSWER_NONE = 0, ANSWER_FORWARD = -1 };

/*
 * Writes the answer to a question from a task's address and gives its length. ANSWER_FORWARD: others know;
 * `servers` are then the caller's own, or NULL.
 */
int names_answer(const uint8_t *query, size_t bytes, const char *from, uint8_t *answer, const char **servers);
/* Makes a failure of a question of at most DATAGRAM_BYTES; gives its length. */
int names_failure(const uint8_t *query, size_t bytes, uint8_t *answer);

/* ---- forward.c ---- */

void forward(int socket, const struct sockaddr_in *client, const uint8_t *query, size_t bytes,
             const char *servers);

/* ---- refusal.c ---- */

/* Accepts a client of the API and refuses what it asks. */
void refuse_client(int listener);

#endif
