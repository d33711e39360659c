/* Runs PROGRAM with the disk of a library in LD_PRELOAD, even if the program is static.
 *
 * The program takes over this process. A seccomp filter passes its disk operations to a child, which
 * has the library. The child makes the syncs. For a read or a write, it only makes an empty one, and
 * lets the program go on if that succeeds. */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <pthread.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/* More than the program has disk operations at once. */
#define THREADS 16

static int program, listener;
static pthread_mutex_t receiving = PTHREAD_MUTEX_INITIALIZER;

static int check(long result, const char *what) {
    if (result < 0) {
        perror(what);
        _exit(127);
    }
    return result;
}

/* Makes a call on one of the program's files, and returns its error number or 0. */
static int imitate(int call, int their_fd) {
    struct stat status;
    char byte = 0;
    int result = 0, fd = syscall(SYS_pidfd_getfd, program, their_fd, 0);
    if (fd < 0)
        return errno;
    if (call == SYS_fsync)
        result = fsync(fd);
    else if (call == SYS_fdatasync)
        result = fdatasync(fd);
    else if (fstat(fd, &status) == 0 && S_ISREG(status.st_mode))
        result = call == SYS_write      ? write(fd, &byte, 0)
                 : call == SYS_pwrite64 ? pwrite64(fd, &byte, 0, 0)
                                        : read(fd, &byte, 0);
    int error = result < 0 ? errno : 0;
    close(fd);
    return error;
}

static void *serve(void *unused) {
    for (;;) {
        struct seccomp_notif request = {0};
        pthread_mutex_lock(&receiving);
        int received = ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request);
        pthread_mutex_unlock(&receiving);
        if (received != 0)
            continue;
        int call = request.data.nr, error = imitate(call, request.data.args[0]);
        if (!error && call == SYS_copy_file_range)
            error = imitate(SYS_write, request.data.args[2]);
        struct seccomp_notif_resp response = {.id = request.id, .error = -error};
        if (!error && call != SYS_fsync && call != SYS_fdatasync)
            response.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE;
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
    }
    return unused;
}

/* Takes over the filter's listener, and serves it until the program ends. */
static void supervise(int channel) {
    pthread_t thread;
    check(recv(channel, &listener, sizeof listener, 0) - 1, "receive the listener");
    listener = check(syscall(SYS_pidfd_getfd, program, listener, 0), "pidfd_getfd");
    send(channel, "", 1, 0);
    for (int count = 0; count < THREADS; count++)
        pthread_create(&thread, NULL, serve, NULL);
    poll(&(struct pollfd){.fd = program, .events = POLLIN}, 1, -1);
    _exit(0);
}

#define ON(call, action)                                                                           \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, action)

/* Passing on a call is slow, so reads and writes are left alone if only syncs are delayed. */
static int install_filter(void) {
    const char *fault = getenv("FAULT");
    unsigned io = fault && strcmp(fault, "stall") != 0 ? SECCOMP_RET_USER_NOTIF : SECCOMP_RET_ALLOW;
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        ON(SYS_fsync, SECCOMP_RET_USER_NOTIF),
        ON(SYS_fdatasync, SECCOMP_RET_USER_NOTIF),
        ON(SYS_read, io),
        ON(SYS_pread64, io),
        ON(SYS_write, io),
        ON(SYS_pwrite64, io),
        ON(SYS_copy_file_range, io),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof code / sizeof *code, code};
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    return check(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter), "seccomp");
}

int main(int count, char **arguments) {
    if (count > 0 && getenv("LD_PRELOAD")) {
        int channel[2];
        char byte;
        program = check(syscall(SYS_pidfd_open, getpid(), 0), "pidfd_open");
        check(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, channel), "socketpair");
        pid_t child = check(fork(), "fork");
        close(channel[child != 0]);
        if (child == 0)
            supervise(channel[1]);
        prctl(PR_SET_PTRACER, child, 0, 0, 0);
        listener = install_filter();
        send(channel[0], &listener, sizeof listener, 0);
        int received = recv(channel[0], &byte, 1, 0);
        close(listener);
        check(received - 1, "start the supervisor");
        unsetenv("LD_PRELOAD");
    }
    arguments[0] = PROGRAM;
    return check(execvp(PROGRAM, arguments), PROGRAM);
}
