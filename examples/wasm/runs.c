// Counts how often it has run on this node. The count is kept in a volume.
#include <stdio.h>
#include <stdlib.h>

int main(void) {
  int runs = 0;
  FILE *file = fopen("/data/runs", "r");
  if (file != NULL) {
    fscanf(file, "%d", &runs);
    fclose(file);
  }
  file = fopen("/data/runs", "w");
  if (file == NULL || fprintf(file, "%d\n", ++runs) < 0 || fclose(file) != 0) {
    perror("/data/runs");
    return 1;
  }
  printf("run %d on %s\n", runs, getenv("NODE") ? getenv("NODE") : "this node");
  return 0;
}
