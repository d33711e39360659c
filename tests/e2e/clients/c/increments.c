/* Writes at each server in the arguments. tests/e2e/src/leader_changes/clients.rs describes the output. */
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

static char **servers;

static void on_session(zhandle_t *zh, int type, int state, const char *path, void *context) {
  (void)zh; (void)type; (void)path;
  const char *report = state == ZOO_CONNECTED_STATE ? "connected"
                       : state == ZOO_EXPIRED_SESSION_STATE ? "expired" : "disconnected";
  printf("%d %s\n", (int)(intptr_t)context, report);
}

static void *write_forever(void *context) {
  int index = (int)(intptr_t)context;
  char path[32];
  snprintf(path, sizeof path, "/c-%d", index);
  zhandle_t *zh = zookeeper_init(servers[index], on_session, 40000, NULL, context, 0);
  if (!zh) {
    perror("zookeeper_init");
    exit(1);
  }
  for (;;) {
    struct Stat stat;
    int rc = zoo_set2(zh, path, "", 0, -1, &stat);
    if (rc == ZOK) {
      printf("%d version %d\n", index, stat.version);
    } else {
      printf("%d error %s\n", index, zerror(rc));
      usleep(100000);
    }
  }
  return NULL;
}

int main(int argc, char **argv) {
  setvbuf(stdout, NULL, _IOLBF, 0);
  zoo_set_debug_level(ZOO_LOG_LEVEL_WARN);
  servers = argv + 1;
  for (intptr_t index = 0; index < argc - 1; index++) {
    pthread_t thread;
    if (pthread_create(&thread, NULL, write_forever, (void *)index) != 0) return 1;
  }
  while (getchar() != EOF) {}
  _exit(0);
}
