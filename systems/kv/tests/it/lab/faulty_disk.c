// A library that the lab preloads into each node to inject disk faults. The environment variables
// DISK_HANGS and DISK_FAILS each name a marker file. While the first file exists, fsync and
// fdatasync block. While the second exists, they fail with an I/O error.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <unistd.h>

static int is_on(const char *fault) {
    const char *file = getenv(fault);
    return file != NULL && access(file, F_OK) == 0;
}

static int sync_with_faults(const char *name, int file) {
    while (is_on("DISK_HANGS")) {
        poll(NULL, 0, 50);
    }
    if (is_on("DISK_FAILS")) {
        errno = EIO;
        return -1;
    }

    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    return real(file);
}

int fsync(int file) {
    return sync_with_faults("fsync", file);
}

int fdatasync(int file) {
    return sync_with_faults("fdatasync", file);
}
