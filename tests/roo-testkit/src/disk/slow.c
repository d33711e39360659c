/* A slow disk, for LD_PRELOAD: every sync takes at least $SYNC_US microseconds.
 *
 * Syncs of different files don't affect each other. For one file, a sync waits for the one in
 * progress, and all that have waited share the next one. That's how Linux flushes a disk's cache,
 * and what a log gets from a cloud volume.
 *
 * While the file $SYNC_RANGE_FILE has two numbers, each sync takes a random time between that many
 * microseconds instead, and waits for no other. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000

/* Files with a sync in progress, and when their last one ends. */
static struct file {
    dev_t device;
    ino_t inode;
    int64_t end;
} files[64];
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static int64_t sync_ns;
static int (*next_fsync)(int), (*next_fdatasync)(int);

__attribute__((constructor)) static void configure(void) {
    const char *us = getenv("SYNC_US");
    sync_ns = us ? atoll(us) * 1000 : 0;
    next_fsync = dlsym(RTLD_NEXT, "fsync");
    next_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
}

/* The entry of a file. A new one replaces the one that has been idle longest. */
static struct file *entry_of(const struct stat *status) {
    struct file *oldest = files;
    for (struct file *it = files; it < files + sizeof files / sizeof *files; it++) {
        if (it->device == status->st_dev && it->inode == status->st_ino)
            return it;
        if (it->end < oldest->end)
            oldest = it;
    }
    *oldest = (struct file){status->st_dev, status->st_ino, 0};
    return oldest;
}

/* A random time in the range of $SYNC_RANGE_FILE, or -1 if there is none. */
static int64_t random_sync_ns(void) {
    const char *path = getenv("SYNC_RANGE_FILE");
    FILE *file = path ? fopen(path, "re") : NULL;
    if (!file)
        return -1;
    unsigned least, most, chance;
    int found = fscanf(file, "%u %u", &least, &most);
    fclose(file);
    if (found != 2 || getentropy(&chance, sizeof chance) != 0)
        return -1;
    return (int64_t)(least + chance % (most - least + 1)) * 1000;
}

/* When a sync that begins now ends. */
static int64_t end_of_sync(int fd) {
    struct timespec time;
    struct stat status;
    clock_gettime(CLOCK_MONOTONIC, &time);
    int64_t now = (int64_t)time.tv_sec * NS_PER_S + time.tv_nsec;
    int64_t random_ns = random_sync_ns();
    if (random_ns >= 0)
        return now + random_ns;
    if (fstat(fd, &status) != 0)
        return now + sync_ns;
    pthread_mutex_lock(&lock);
    struct file *file = entry_of(&status);
    if (file->end <= now)
        file->end = now + sync_ns;
    else if (file->end - sync_ns <= now)
        file->end += sync_ns;
    int64_t end = file->end;
    pthread_mutex_unlock(&lock);
    return end;
}

static int sync_slowly(int (*next)(int), int fd) {
    int64_t end = end_of_sync(fd);
    if (next(fd) != 0)
        return -1;
    struct timespec until = {end / NS_PER_S, end % NS_PER_S};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR) {
    }
    return 0;
}

int fdatasync(int fd) { return sync_slowly(next_fdatasync, fd); }

int fsync(int fd) { return sync_slowly(next_fsync, fd); }
