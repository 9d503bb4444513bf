/* Hash tables for the entries that the daemon sends. */
#include "keeper.h"
#include <stdlib.h>
#include <string.h>

#define BUCKETS 4096

struct entry {
  struct entry *next;
  char *value;
  char key[];
};

typedef struct entry *buckets[BUCKETS];

/* Lookups use `tables[current]`. Changes go to `tables[filled]`, which differs during a renewal. */
static struct names {
  buckets tables[2];
  int current, filled;
  bool is_ready;
} scopes[SCOPES];

static struct entry **find(struct entry **table, const char *first, const char *second) {
  uint32_t hash = 2166136261u; /* FNV-1a */
  for (const char *c = first; *c != 0; c++) hash = (hash ^ (uint8_t)*c) * 16777619u;
  for (const char *c = second; *c != 0; c++) hash = (hash ^ (uint8_t)*c) * 16777619u;
  size_t length = strlen(first);
  struct entry **slot = &table[hash % BUCKETS];
  while (*slot != NULL &&
         (strncmp((*slot)->key, first, length) != 0 || strcmp((*slot)->key + length, second) != 0))
    slot = &(*slot)->next;
  return slot;
}

static void empty(struct entry **table) {
  for (int i = 0; i < BUCKETS; i++)
    while (table[i] != NULL) {
      struct entry *entry = table[i];
      table[i] = entry->next;
      free(entry->value);
      free(entry);
    }
}

void table_drop_new(enum scope scope) {
  struct names *names = &scopes[scope];
  if (names->filled != names->current) empty(names->tables[names->filled]);
  names->filled = names->current;
}

void table_renew(enum scope scope) {
  table_drop_new(scope);
  scopes[scope].filled = 1 - scopes[scope].current;
}

void table_swap(enum scope scope) {
  struct names *names = &scopes[scope];
  if (names->filled == names->current) return;
  empty(names->tables[names->current]);
  names->current = names->filled;
  names->is_ready = true;
}

bool table_is_ready(enum scope scope) { return scopes[scope].is_ready; }

void table_set(enum scope scope, const char *key, const char *value) {
  struct entry **slot = find(scopes[scope].tables[scopes[scope].filled], key, "");
  struct entry *entry = *slot;
  if (value == NULL) {
    if (entry == NULL) return;
    *slot = entry->next;
    free(entry->value);
    free(entry);
    return;
  }
  char *copy = strdup(value);
  if (copy == NULL) return;
  if (entry == NULL) {
    entry = malloc(sizeof *entry + strlen(key) + 1);
    if (entry == NULL) {
      free(copy);
      return;
    }
    entry->next = NULL;
    entry->value = NULL;
    strcpy(entry->key, key);
    *slot = entry;
  }
  free(entry->value);
  entry->value = copy;
}

const char *table_get(enum scope scope, const char *first, const char *second) {
  struct entry *entry = *find(scopes[scope].tables[scopes[scope].current], first, second);
  return entry == NULL ? NULL : entry->value;
}
