// A FUSE file system with one file, `device`, that behaves like a cloud volume: requests overlap, each
// write takes 2 ms, and all share 125 MB/s. The content is in memory.
//
// With HAS_CACHE in the environment, writes take no time, but are only durable after a flush. Removing
// the file's permissions then cuts the power, and restoring them turns it on again.
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fuse.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { SECTOR = 512 };
static const off_t CAPACITY = 4LL << 30;
static const double WRITE_SECONDS = 0.002, BYTES_PER_SECOND = 125e6;

// What a sector contained before an unflushed write.
struct undo {
    struct undo *earlier;
    off_t offset;
    char content[SECTOR];
};

static struct {
    pthread_mutex_t mutex;
    char *content;
    int has_cache, is_off;
    double transfers_end;
    struct undo *unflushed;
} device = {.mutex = PTHREAD_MUTEX_INITIALIZER};

// Queues a transfer, and returns the time until it's acknowledged.
static double schedule(size_t bytes) {
    struct timespec clock;
    clock_gettime(CLOCK_MONOTONIC, &clock);
    double now = clock.tv_sec + clock.tv_nsec / 1e9;
    if (device.transfers_end < now) device.transfers_end = now;
    device.transfers_end += bytes / BYTES_PER_SECOND;
    return device.transfers_end - now + WRITE_SECONDS;
}

static int on_write(const char *path, const char *data, size_t bytes, off_t offset, struct fuse_file_info *info) {
    pthread_mutex_lock(&device.mutex);
    int fails = device.is_off || offset + (off_t)bytes > CAPACITY;
    for (size_t done = 0; device.has_cache && !fails && done < bytes; done += SECTOR) {
        struct undo *undo = malloc(sizeof *undo);
        *undo = (struct undo){device.unflushed, offset + done};
        memcpy(undo->content, device.content + undo->offset, SECTOR);
        device.unflushed = undo;
    }
    if (!fails) memcpy(device.content + offset, data, bytes);
    double delay = device.has_cache ? 0 : schedule(bytes);
    pthread_mutex_unlock(&device.mutex);
    nanosleep(&(struct timespec){delay, (delay - (long)delay) * 1e9}, NULL);
    return fails ? -EIO : (int)bytes;
}

static int on_read(const char *path, char *data, size_t bytes, off_t offset, struct fuse_file_info *info) {
    if (offset + (off_t)bytes > CAPACITY) return -EIO;
    memcpy(data, device.content + offset, bytes);
    return bytes;
}

// Empties the cache. Without power, a random half of its sectors is lost.
static void empty_cache(void) {
    for (struct undo *undo; (undo = device.unflushed); free(undo)) {
        if (device.is_off && rand() % 2) memcpy(device.content + undo->offset, undo->content, SECTOR);
        device.unflushed = undo->earlier;
    }
}

static int on_flush(const char *path, int only_data, struct fuse_file_info *info) {
    if (!device.has_cache) return -ENOSYS;
    pthread_mutex_lock(&device.mutex);
    int result = device.is_off ? -EIO : 0;
    empty_cache();
    pthread_mutex_unlock(&device.mutex);
    return result;
}

static int on_chmod(const char *path, mode_t mode, struct fuse_file_info *info) {
    pthread_mutex_lock(&device.mutex);
    device.is_off = !(mode & S_IWUSR);
    empty_cache();
    pthread_mutex_unlock(&device.mutex);
    return 0;
}

static int on_stat(const char *path, struct stat *status, struct fuse_file_info *info) {
    int is_root = strcmp(path, "/") == 0;
    status->st_mode = (is_root ? S_IFDIR : S_IFREG) | S_IRWXU;
    status->st_nlink = 1;
    status->st_size = CAPACITY;
    return is_root || strcmp(path, "/device") == 0 ? 0 : -ENOENT;
}

int main(int argc, char **argv) {
    static const struct fuse_operations handlers = {
        .getattr = on_stat, .read = on_read, .write = on_write, .fsync = on_flush, .chmod = on_chmod};
    device.has_cache = getenv("HAS_CACHE") != NULL;
    device.content = calloc(CAPACITY, 1);
    return device.content ? fuse_main(argc, argv, &handlers, NULL) : EXIT_FAILURE;
}
