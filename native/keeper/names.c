/*
 * Resolves names from the table in the same way as the daemon (src/network/dns/responder.ts). The
 * keys are:
 *
 *   c<address>            a caller: `<0|1: may forward> <network>,… [<server> …]`
 *   w<network>            `<name, lower case> <0|1: has IPv6>`
 *   n<network>/<name>     `<TTL in seconds> <address> …`
 *   r<network>/<address>  the address's name
 *   6                     the IPv6 address that corresponds to 0.0.0.0
 *
 * The table of the node-local networks has two more:
 *
 *   s<address>            the address that the same container has on the swarm's networks
 *   l<address>            present for each address that has a resolver
 */
#include "keeper.h"
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define HEADER 12
#define NAME_MAX_BYTES 255
#define WORD_MAX 256

enum { FORMERR = 1, SERVFAIL = 2, NXDOMAIN = 3, NOTIMP = 4, REFUSED = 5 };
enum { AUTHORITATIVE = 0x0400, TRUNCATED = 0x0200 };
enum { TYPE_A = 1, TYPE_PTR = 12, TYPE_AAAA = 28, TYPE_OPT = 41, TYPE_ANY = 255 };

struct question {
  char name[NAME_MAX_BYTES + 1]; /* lower case, without a dot at the end */
  int type;
  size_t end; /* its end offset in the message */
};

struct reply {
  uint8_t *bytes;
  size_t length, capacity;
  int count;
  bool is_truncated;
};

static int read16(const uint8_t *bytes) { return bytes[0] << 8 | bytes[1]; }

static void write16(uint8_t *bytes, int value) {
  bytes[0] = (uint8_t)(value >> 8);
  bytes[1] = (uint8_t)value;
}

static bool read_question(const uint8_t *query, size_t bytes, struct question *question) {
  size_t at = HEADER, length = 0;
  while (at < bytes && query[at] != 0) {
    size_t label = query[at++];
    if (label > 63 || at + label >= bytes || length + label + 1 > NAME_MAX_BYTES) return false;
    if (length > 0) question->name[length++] = '.';
    for (; label > 0; label--) {
      char c = (char)query[at++];
      question->name[length++] = c >= 'A' && c <= 'Z' ? (char)(c + 32) : c == 0 ? '?' : c;
    }
  }
  question->name[length] = 0;
  if (at + 5 > bytes) return false;
  question->type = read16(query + at + 1);
  question->end = at + 5;
  return true;
}

/*
 * Returns the largest response that the client accepts, from the OPT record after the question, if
 * any.
 */
static size_t client_capacity(const uint8_t *query, size_t bytes, size_t at) {
  if (at + 5 > bytes || query[at] != 0 || read16(query + at + 1) != TYPE_OPT) return DATAGRAM_BYTES;
  size_t advertised = (size_t)read16(query + at + 3);
  return advertised < DATAGRAM_BYTES ? DATAGRAM_BYTES : advertised > DATAGRAM_BYTES_MAX ? DATAGRAM_BYTES_MAX : advertised;
}

/*
 * Writes the response header and echoes the question. `end` is HEADER if the question is malformed.
 */
static int begin_answer(const uint8_t *query, size_t end, int flags, uint8_t *answer) {
  memcpy(answer, query, end);
  write16(answer + 2, 0x8080 | flags | (read16(query + 2) & 0x0100)); /* response, recursion */
  memset(answer + 4, 0, 8);
  write16(answer + 4, end > HEADER);
  return (int)end;
}

/* Returns what follows `tasks.` or `peers.` in a name, or NULL for other names. */
static const char *after_replica_prefix(const char *name) {
  return strncmp(name, "tasks.", 6) == 0 || strncmp(name, "peers.", 6) == 0 ? name + 6 : NULL;
}

/* Whether a name has the form `web`, `tasks.web` or `peers.web`. */
static bool is_short_name(const char *name) {
  const char *rest = after_replica_prefix(name);
  return name[0] != 0 && strchr(rest == NULL ? name : rest, '.') == NULL;
}

int names_failure(const uint8_t *query, size_t bytes, uint8_t answer[DATAGRAM_BYTES]) {
  struct question question;
  if (!read_question(query, bytes, &question)) return begin_answer(query, HEADER, SERVFAIL, answer);
  return begin_answer(query, question.end, is_short_name(question.name) ? NXDOMAIN : SERVFAIL, answer);
}

bool names_is_failure(const uint8_t *response) {
  return (response[3] & 0x0f) == SERVFAIL || (response[3] & 0x0f) == REFUSED;
}

static void add_record(struct reply *reply, int type, int ttl, const void *data, size_t bytes) {
  if (reply->length + 12 + bytes > reply->capacity) {
    reply->is_truncated = true;
    return;
  }
  uint8_t *at = reply->bytes + reply->length;
  write16(at, 0xc000 | HEADER); /* the question's name */
  write16(at + 2, type);
  write16(at + 4, 1);
  write16(at + 6, 0);
  write16(at + 8, ttl);
  write16(at + 10, (int)bytes);
  memcpy(at + 12, data, bytes);
  reply->length += 12 + bytes;
  reply->count++;
}

/* Adds the records for one address, and for its IPv6 counterpart if `prefix` is set. */
static void add_address(struct reply *reply, int type, int ttl, const char *word, const char *prefix) {
  struct in_addr four;
  struct in6_addr six;
  if (inet_pton(AF_INET, word, &four) != 1) {
    if (type != TYPE_A && inet_pton(AF_INET6, word, &six) == 1) add_record(reply, TYPE_AAAA, ttl, &six, sizeof six);
    return;
  }
  if (type != TYPE_AAAA) add_record(reply, TYPE_A, ttl, &four, sizeof four);
  if (type == TYPE_A || prefix == NULL || inet_pton(AF_INET6, prefix, &six) != 1) return;
  memcpy(six.s6_addr + 12, &four, sizeof four);
  add_record(reply, TYPE_AAAA, ttl, &six, sizeof six);
}

static void add_addresses(struct reply *reply, int type, const char *value, bool has_ipv6) {
  char *list, word[INET6_ADDRSTRLEN];
  int ttl = (int)strtol(value, &list, 10), count = 0;
  const char *prefix = has_ipv6 ? table_get(SCOPE_SWARM, "6", "") : NULL, *at = list;
  for (const char *c = list; *c != 0; c++) count += *c == ' '; /* a space precedes each address */
  /* Start at a random address, because clients use the first one. */
  for (int skipped = count == 0 ? 0 : rand() % count; skipped > 0; skipped--) at = strchr(at + 1, ' ');
  for (int i = 0; i < count && !reply->is_truncated; i++) {
    size_t length = strcspn(at + 1, " ");
    snprintf(word, sizeof word, "%.*s", (int)length, at + 1);
    add_address(reply, type, ttl, word, prefix);
    at = at[1 + length] == 0 ? list : at + 1 + length;
  }
}

static void add_name(struct reply *reply, const char *name, const char *network) {
  char full[2 * WORD_MAX];
  uint8_t data[2 * WORD_MAX + 1]; /* a length byte before each label, and a final zero */
  size_t length = 0;
  snprintf(full, sizeof full, "%s.%s", name, network);
  char *rest = full;
  for (char *label = strsep(&rest, "."); label != NULL; label = strsep(&rest, ".")) {
    size_t bytes = strlen(label);
    if (bytes == 0 || bytes > 63) return;
    data[length++] = (uint8_t)bytes;
    memcpy(data + length, label, bytes);
    length += bytes;
  }
  data[length++] = 0;
  add_record(reply, TYPE_PTR, 1, data, length);
}

/*
 * Parses `4.3.2.1.in-addr.arpa` or an ip6.arpa name. For an IPv6 address of the swarm, the result is
 * the IPv4 address from which it is derived.
 */
static bool reverse_address(const char *name, char address[INET6_ADDRSTRLEN]) {
  unsigned d, c, b, a;
  int end = 0;
  if (sscanf(name, "%3u.%3u.%3u.%3u.in-addr.arpa%n", &d, &c, &b, &a, &end) == 4 && end > 0 &&
      name[end] == 0 && (a | b | c | d) < 256)
    return snprintf(address, INET_ADDRSTRLEN, "%u.%u.%u.%u", a, b, c, d) > 0;
  struct in6_addr six = {0}, ours;
  const char *prefix = table_get(SCOPE_SWARM, "6", "");
  if (strlen(name) != 72 || strcmp(name + 64, "ip6.arpa") != 0) return false;
  for (int i = 0; i < 32; i++) {
    const char *digits = "0123456789abcdef", *digit = strchr(digits, name[2 * i]);
    if (digit == NULL || name[2 * i + 1] != '.') return false;
    six.s6_addr[15 - i / 2] |= (uint8_t)((digit - digits) << (i % 2 * 4));
  }
  if (prefix == NULL || inet_pton(AF_INET6, prefix, &ours) != 1 || memcmp(&six, &ours, 12) != 0)
    return inet_ntop(AF_INET6, &six, address, INET6_ADDRSTRLEN) != NULL;
  return inet_ntop(AF_INET, six.s6_addr + 12, address, INET_ADDRSTRLEN) != NULL;
}

/* A caller's networks in one scope. */
struct caller {
  enum scope scope;
  const char *networks;
};

/* One of the caller's networks. */
struct network {
  enum scope scope;
  char id[WORD_MAX], name[WORD_MAX];
  int has_ipv6;
};

static bool next_network(const char **list, struct network *network) {
  size_t length = strcspn(*list, ", ");
  if (length == 0 || length >= WORD_MAX) return false;
  memcpy(network->id, *list, length);
  network->id[length] = 0;
  *list += length + ((*list)[length] == ',');
  const char *value = table_get(network->scope, "w", network->id);
  network->name[0] = 0;
  network->has_ipv6 = 0;
  if (value != NULL) (void)sscanf(value, "%255s %d", network->name, &network->has_ipv6);
  return true;
}

static const char *on_network(char kind, const struct network *network, const char *word) {
  char key[WORD_MAX + 3];
  snprintf(key, sizeof key, "%c%s/", kind, network->id);
  return table_get(network->scope, key, word);
}

/*
 * Whether `name` ends with the network's name, as in `web.front`. If so, `word` is set to the first
 * part.
 */
static bool is_qualified(const char *name, const struct network *network, char word[WORD_MAX]) {
  size_t full = strlen(name), end = strlen(network->name);
  if (end == 0 || full < end + 2 || full >= WORD_MAX) return false;
  if (name[full - end - 1] != '.' || strcmp(name + full - end, network->name) != 0) return false;
  memcpy(word, name, full - end - 1);
  word[full - end - 1] = 0;
  return true;
}

/* Adds the records for a name on one of the caller's networks. Returns false if it is unknown. */
static bool answer_known(struct reply *reply, const struct question *question, const struct caller *caller) {
  struct network network = {.scope = caller->scope};
  const char *networks = caller->networks;
  char word[WORD_MAX], address[INET6_ADDRSTRLEN];
  const char *value;
  if (question->type == TYPE_PTR) {
    if (!reverse_address(question->name, address)) return false;
    for (const char *list = networks; next_network(&list, &network);) {
      if ((value = on_network('r', &network, address)) == NULL) continue;
      add_name(reply, value, network.name);
      return true;
    }
    return false;
  }
  for (int round = 0; round < 2; round++)
    for (const char *list = networks; next_network(&list, &network);) {
      const char *name = round == 0 ? question->name : word;
      if (round == 1 && !is_qualified(question->name, &network, word)) continue;
      if ((value = on_network('n', &network, name)) == NULL) continue;
      if (question->type == TYPE_A || question->type == TYPE_AAAA || question->type == TYPE_ANY)
        add_addresses(reply, question->type, value, network.has_ipv6);
      return true;
    }
  return false;
}

/* Whether a name has the form `tasks.web.front`, where `front` is one of the caller's networks. */
static bool is_replica_name(const char *name, const struct caller *caller) {
  struct network network = {.scope = caller->scope};
  char word[WORD_MAX];
  const char *rest = after_replica_prefix(name);
  for (const char *list = caller->networks; rest != NULL && next_network(&list, &network);)
    if (is_qualified(rest, &network, word)) return true;
  return false;
}

int names_answer(const struct client *client, const uint8_t *query, size_t bytes, uint8_t *answer,
                 const char **servers) {
  struct question question;
  char from[INET_ADDRSTRLEN];
  if (bytes < HEADER || (query[2] & 0x80) != 0) return ANSWER_NONE;
  if ((query[2] & 0x78) != 0) return begin_answer(query, HEADER, NOTIMP, answer);
  if (read16(query + 4) != 1 || !read_question(query, bytes, &question))
    return begin_answer(query, HEADER, FORMERR, answer);
  inet_ntop(AF_INET, &client->address.sin_addr, from, sizeof from);
  const char *entry = table_get(client->scope, "c", from);
  if (entry == NULL) return begin_answer(query, question.end, REFUSED, answer);
  const char *swarm_address = table_get(client->scope, "s", from);
  const char *swarm_entry = swarm_address == NULL ? NULL : table_get(SCOPE_SWARM, "c", swarm_address);
  struct caller own = {client->scope, entry + 2}, swarm = {SCOPE_SWARM, swarm_entry == NULL ? "" : swarm_entry + 2};
  struct reply reply = {.bytes = answer};
  reply.capacity = client->is_stream ? STREAM_BYTES_MAX : client_capacity(query, bytes, question.end);
  reply.length = (size_t)begin_answer(query, question.end, AUTHORITATIVE, answer);
  if (answer_known(&reply, &question, &own) || answer_known(&reply, &question, &swarm)) {
    if (reply.is_truncated) write16(answer + 2, read16(answer + 2) | TRUNCATED);
    write16(answer + 6, reply.count);
    return (int)reply.length;
  }
  if (entry[0] != '1' || is_replica_name(question.name, &own) || is_replica_name(question.name, &swarm))
    return begin_answer(query, question.end, NXDOMAIN, answer);
  *servers = strchr(own.networks, ' ');
  return ANSWER_FORWARD;
}
