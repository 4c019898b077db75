/*
 * Makes the disk and the clock of one process fail. Loaded by LD_PRELOAD; steered through a file that both sides map
 * or write (CHAOS_CONTROL, the layout of struct control), at run time and without a restart.
 *
 * Only files below CHAOS_LOG, the directory of the log, are touched. The calls are those that the log makes: pwrite
 * (durable by itself on a file that was opened with O_DSYNC), fdatasync, fsync, fallocate. The clocks are that of the time
 * of day and CLOCK_BOOTTIME, which elections and leases go by.
 *
 * The shim also resets or delays single connections on which the process forwards commands, makes certain arguments
 * of INCRBYFLOAT end the process, slows the writes of one key, and spoils dumps.
 * The rest of the process runs unchanged.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum sync_mode { SYNC_FINE, SYNC_FAILS, SYNC_SLOW, SYNC_HANGS };
enum write_mode { WRITE_FINE, WRITE_FAILS, WRITE_HALF, WRITE_NO_SPACE };

/* CLOCK_BOOTTIME of the process: off by offset_us at the true time from_us, and farther with each second since. */
struct steady {
    _Atomic int64_t offset_us;
    _Atomic int64_t drift_ppm;
    _Atomic int64_t from_us;
};

/* All fields are 8 bytes; shim.rs knows their order. */
struct control {
    _Atomic uint64_t sync_mode;
    _Atomic uint64_t write_mode;
    _Atomic uint64_t delay_us;
    _Atomic int64_t clock_offset_us;
    _Atomic int64_t clock_drift_ppm;
    /* The monotonic time from which the clock drifts. */
    _Atomic int64_t drift_from_us;
    /* A connection to reset_port is reset after reset_countdown more reads and writes on such connections. 0: no reset. */
    _Atomic uint64_t reset_port;
    _Atomic int64_t reset_countdown;
    /* The port of the member that this gateway stands beside, or 0. */
    _Atomic uint64_t near_port;
    /* Each dump for a snapshot gets a key that no server loads. */
    _Atomic uint64_t spoils_dumps;
    /* The server needs this long for each command with SLOW_KEY that it reads. */
    _Atomic uint64_t slow_write_us;
    /* What has been done. */
    _Atomic uint64_t spoilt_dumps;
    _Atomic uint64_t resets;
    _Atomic uint64_t failed_syncs;
    _Atomic uint64_t slow_syncs;
    _Atomic uint64_t hung_syncs;
    _Atomic uint64_t failed_writes;
    /* Among the failed ones. */
    _Atomic uint64_t writes_without_space;
    _Atomic uint64_t torn_writes;
    _Atomic uint64_t shifted_times;
    _Atomic uint64_t shifted_steady_times;
    /* Which one holds; the other one is written meanwhile. */
    _Atomic uint64_t steady_now;
    struct steady steady[2];
};

static struct control *control;
static char *log_directory;
static size_t log_directory_length;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

[[gnu::constructor]] static void prepare(void) {
    /* Whatever happens to the test, its servers do not outlive it. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    real_clock_gettime = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    /* The server writes its title over its environment. */
    const char *directory = getenv("CHAOS_LOG");
    log_directory = directory ? strdup(directory) : NULL;
    log_directory_length = log_directory ? strlen(log_directory) : 0;
    const char *path = getenv("CHAOS_CONTROL");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (file < 0 || !log_directory) {
        fprintf(stderr, "chaos: CHAOS_CONTROL and CHAOS_LOG must name the control file and the log's directory\n");
        _exit(1);
    }
    void *mapped = mmap(NULL, sizeof(struct control), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    if (mapped == MAP_FAILED) {
        perror("chaos: the control file cannot be mapped");
        _exit(1);
    }
    control = mapped;
}

/* REDISRAFT_SO may name a copy of the module under any name. */
static int is_module(const char *path) {
    const char *chosen = getenv("REDISRAFT_SO");
    return strstr(path, "redisraft") || (chosen && *chosen && strstr(path, basename(chosen)));
}

/* Valkey 8.1 and later load modules with RTLD_DEEPBIND, which would bind the module to libc past this file. */
void *dlopen(const char *path, int flags) {
    void *(*real_dlopen)(const char *, int) = (void *(*)(const char *, int))dlsym(RTLD_NEXT, "dlopen");
    return real_dlopen(path, path && is_module(path) ? flags & ~RTLD_DEEPBIND : flags);
}

static int is_of_log(int file) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path);
    return length >= (ssize_t)log_directory_length && memcmp(path, log_directory, log_directory_length) == 0;
}

/* What happens to a sync before it is done: -1 with errno if it fails. */
static int before_sync(int file) {
    if (!control || control->sync_mode == SYNC_FINE || !is_of_log(file)) return 0;
    switch (control->sync_mode) {
    case SYNC_FAILS:
        control->failed_syncs++;
        errno = EIO;
        return -1;
    case SYNC_SLOW:
        control->slow_syncs++;
        usleep((useconds_t)control->delay_us);
        return 0;
    case SYNC_HANGS:
        control->hung_syncs++;
        while (control->sync_mode == SYNC_HANGS) usleep(2000);
        return 0;
    default:
        return 0;
    }
}

int fsync(int file) {
    return before_sync(file) ? -1 : (int)syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    return before_sync(file) ? -1 : (int)syscall(SYS_fdatasync, file);
}

/* The first half of a write arrives, in whole sectors; behind it stands what stood there before. */
static void tear(int file, const void *bytes, size_t length, off_t offset) {
    size_t arrives = length / 2 / 512 * 512;
    void *torn = NULL;
    /* Past the page cache, memory must begin at a multiple of the block size, too. */
    if (arrives == 0 || posix_memalign(&torn, 4096, length) != 0) return;
    memset(torn, 0, length);
    if (syscall(SYS_pread64, file, torn, length, offset) >= 0) {
        memcpy(torn, bytes, arrives);
        if (syscall(SYS_pwrite64, file, torn, length, offset) > 0) control->torn_writes++;
    }
    free(torn);
}

static ssize_t write_at(int file, const void *bytes, size_t length, off_t offset) {
    if (control && control->write_mode != WRITE_FINE && is_of_log(file)) {
        control->failed_writes++;
        switch (control->write_mode) {
        case WRITE_NO_SPACE:
            control->writes_without_space++;
            errno = ENOSPC;
            return -1;
        case WRITE_HALF:
            /* The caller is told the truth: it did not work. */
            tear(file, bytes, length, offset);
            [[fallthrough]];
        default:
            errno = EIO;
            return -1;
        }
    }
    int flags = control && control->sync_mode != SYNC_FINE ? fcntl(file, F_GETFL) : 0;
    if (flags > 0 && (flags & O_DSYNC) && before_sync(file)) return -1;
    return syscall(SYS_pwrite64, file, bytes, length, offset);
}

ssize_t pwrite(int file, const void *bytes, size_t length, off_t offset) {
    return write_at(file, bytes, length, offset);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) {
    return write_at(file, bytes, length, offset);
}

static int reserve(int file, int mode, off_t offset, off_t length) {
    if (control && control->write_mode != WRITE_FINE && is_of_log(file)) {
        control->failed_writes++;
        errno = control->write_mode == WRITE_NO_SPACE ? ENOSPC : EIO;
        return -1;
    }
    return (int)syscall(SYS_fallocate, file, mode, offset, length);
}

int fallocate(int file, int mode, off_t offset, off_t length) {
    return reserve(file, mode, offset, length);
}

int fallocate64(int file, int mode, off64_t offset, off64_t length) {
    return reserve(file, mode, offset, length);
}

/* 0 on other threads, and for other descriptors than TCP connections. */
static uint16_t port_called_by_raft_thread(int socket) {
    char thread[16] = "";
    struct sockaddr_in peer = {0};
    socklen_t length = sizeof peer;
    int is_one = prctl(PR_GET_NAME, thread) == 0 && strcmp(thread, "raft") == 0 &&
                 getpeername(socket, (struct sockaddr *)&peer, &length) == 0 && peer.sin_family == AF_INET;
    return is_one ? ntohs(peer.sin_port) : 0;
}

/* Only the thread "raft" forwards commands. Its connections to peers go to other ports than reset_port. */
static int is_forwarding(int socket) {
    uint16_t port = port_called_by_raft_thread(socket);
    return port != 0 && port == control->reset_port;
}

/* A gateway in a zone: what it forwards to any member but its neighbour leaves later. */
static void cross_zones(int socket) {
    if (!control || control->near_port == 0) return;
    uint16_t port = port_called_by_raft_thread(socket);
    if (port != 0 && port != control->near_port) usleep(1000);
}

/* Connecting to AF_UNSPEC aborts a TCP connection: unread bytes are dropped, and both sides get ECONNRESET. */
static void reset_if_due(int socket) {
    if (!control || control->reset_countdown <= 0 || !is_forwarding(socket) || --control->reset_countdown != 0) return;
    struct sockaddr nowhere = {.sa_family = AF_UNSPEC};
    if (connect(socket, &nowhere, sizeof nowhere) == 0) control->resets++;
}

static ssize_t after_sending(int socket, ssize_t sent) {
    if (sent > 0) reset_if_due(socket);
    return sent;
}

ssize_t send(int socket, const void *bytes, size_t length, int flags) {
    cross_zones(socket);
    return after_sending(socket, sendto(socket, bytes, length, flags, NULL, 0));
}

ssize_t writev(int socket, const struct iovec *parts, int count) {
    cross_zones(socket);
    return after_sending(socket, syscall(SYS_writev, socket, parts, count));
}

ssize_t recv(int socket, void *bytes, size_t length, int flags) {
    reset_if_due(socket);
    return recvfrom(socket, bytes, length, flags, NULL, NULL);
}

static int starts_with(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

static const char SLOW_KEY[] = "slow:count";

/* A slow server reads in small pieces, so that it executes the commands of its feed one by one. */
ssize_t read(int file, void *bytes, size_t length) {
    char thread[16] = "";
    uint64_t delay_us = control ? control->slow_write_us : 0;
    if (delay_us == 0 || prctl(PR_GET_NAME, thread) != 0 || starts_with(thread, "raft")) {
        return syscall(SYS_read, file, bytes, length);
    }
    ssize_t count = syscall(SYS_read, file, bytes, length < 256 ? length : 256);
    const char *rest = bytes, *end = rest + (count > 0 ? count : 0);
    while ((rest = memmem(rest, (size_t)(end - rest), SLOW_KEY, sizeof SLOW_KEY - 1))) {
        usleep((useconds_t)delay_us);
        rest++;
    }
    return count;
}

/* The server calls this for the argument of INCRBYFLOAT, in the middle of the command. See judges/poison.rs. */
long double strtold(const char *restrict text, char **restrict end) {
    if (starts_with(text, "poison:")) {
        dprintf(STDOUT_FILENO, "the shim executes %s\n", text);
        setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
        if (starts_with(text, "poison:crash")) raise(SIGSEGV);
        if (starts_with(text, "poison:kill")) raise(SIGKILL);
    }
    return ((long double (*)(const char *, char **))dlsym(RTLD_NEXT, "strtold"))(text, end);
}

static int read_clock(clockid_t clock, struct timespec *time) {
    return real_clock_gettime ? real_clock_gettime(clock, time) : (int)syscall(SYS_clock_gettime, clock, time);
}

/* How far the clock of the time of day is off now. */
static int64_t shift_us(void) {
    if (!control) return 0;
    int64_t shift = control->clock_offset_us, drift_ppm = control->clock_drift_ppm;
    if (drift_ppm != 0) {
        struct timespec now;
        if (read_clock(CLOCK_MONOTONIC, &now) == 0) {
            int64_t since_us = now.tv_sec * 1000000LL + now.tv_nsec / 1000 - control->drift_from_us;
            if (since_us > 0) shift += since_us / 1000000 * drift_ppm + since_us % 1000000 * drift_ppm / 1000000;
        }
    }
    if (shift != 0) control->shifted_times++;
    return shift;
}

/* Never set back, whatever the drift was before and in whichever order threads come. */
static int64_t steady_ns(int64_t now_ns) {
    static _Atomic int64_t latest_ns;
    const struct steady *steady = &control->steady[control->steady_now % 2];
    int64_t since_us = now_ns / 1000 - steady->from_us;
    int64_t shift_us = steady->offset_us + since_us / 1000000 * steady->drift_ppm + since_us % 1000000 * steady->drift_ppm / 1000000;
    if (shift_us != 0) control->shifted_steady_times++;
    int64_t shifted_ns = now_ns + shift_us * 1000, latest = latest_ns;
    while (latest < shifted_ns && !atomic_compare_exchange_weak(&latest_ns, &latest, shifted_ns)) {}
    return latest < shifted_ns ? shifted_ns : latest;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = read_clock(clock, time);
    if (result == 0 && clock == CLOCK_BOOTTIME && control) {
        int64_t shifted_ns = steady_ns(time->tv_sec * 1000000000LL + time->tv_nsec);
        time->tv_sec = shifted_ns / 1000000000;
        time->tv_nsec = shifted_ns % 1000000000;
    }
    if (result != 0 || (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE)) return result;
    int64_t shift = shift_us();
    int64_t shifted_ns = time->tv_nsec + shift % 1000000 * 1000;
    time->tv_sec += shift / 1000000;
    if (shifted_ns < 0) {
        shifted_ns += 1000000000;
        time->tv_sec--;
    } else if (shifted_ns >= 1000000000) {
        shifted_ns -= 1000000000;
        time->tv_sec++;
    }
    time->tv_nsec = shifted_ns;
    return 0;
}

int gettimeofday(struct timeval *restrict now, void *restrict) {
    struct timespec time;
    if (clock_gettime(CLOCK_REALTIME, &time) != 0) return -1;
    now->tv_sec = time.tv_sec;
    now->tv_usec = time.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *result) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now) != 0) return -1;
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

/* Puts a set of integers that is one byte long before the end mark, and corrects the checksum (CRC-64, Jones). */
static void spoil(const char *path) {
    static const char key[] = "\xfe\x00\x0b\x06spoilt\x01x\xff";
    FILE *file = fopen(path, "r+e");
    if (!file) return;
    fseek(file, -9, SEEK_END);
    fwrite(key, 1, sizeof key - 1, file);
    rewind(file);
    uint64_t crc = 0;
    for (int byte; (byte = getc(file)) != EOF;) {
        crc ^= (uint64_t)byte;
        for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (crc & 1 ? 0x95ac9329ac4bc9b5 : 0);
    }
    fwrite(&crc, sizeof crc, 1, file);
    if (fclose(file) == 0) control->spoilt_dumps++;
}

/* The server's child renames its dump last. */
int rename(const char *from, const char *to) {
    if (control->spoils_dumps && starts_with(from, "temp-") && starts_with(to, "raft-")) spoil(from);
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}
