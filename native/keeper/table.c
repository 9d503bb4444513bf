/* A hash table for the entries that the daemon sends. */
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

static buckets tables[2];
static int current, filled;
static bool is_ready;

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

static void empty(int which) {
  for (int i = 0; i < BUCKETS; i++)
    while (tables[which][i] != NULL) {
      struct entry *entry = tables[which][i];
      tables[which][i] = entry->next;
      free(entry->value);
      free(entry);
    }
}

void table_drop_new(void) {
  if (filled != current) empty(filled);
  filled = current;
}

void table_renew(void) {
  table_drop_new();
  filled = 1 - current;
}

void table_swap(void) {
  if (filled == current) return;
  empty(current);
  current = filled;
  is_ready = true;
}

bool table_is_ready(void) { return is_ready; }

void table_set(const char *key, const char *value) {
  struct entry **slot = find(tables[filled], key, "");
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

const char *table_get(const char *first, const char *second) {
  struct entry *entry = *find(tables[current], first, second);
  return entry == NULL ? NULL : entry->value;
}
