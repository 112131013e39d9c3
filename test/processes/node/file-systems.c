/* Emulates unusual file systems through LD_PRELOAD. See file-systems.long.test.ts. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

/* MISSING_MIB is added to the reported free space. SHARED imitates a Docker Desktop shared
 * folder: 50 MiB of 4 GiB free, 4 KiB blocks, and a transfer size of 1 MiB. */
#define REPORT(name, type) \
  int name(const char *path, struct type *s) { \
    int result = ((int (*)(const char *, struct type *))dlsym(RTLD_NEXT, #name))(path, s); \
    const char *missing = getenv("MISSING_MIB"); \
    if (missing != NULL) { \
      unsigned long blocks = strtoul(missing, NULL, 10) * (1048576 / s->f_bsize); \
      s->f_blocks += blocks, s->f_bfree += blocks, s->f_bavail += blocks; \
    } \
    if (getenv("SHARED") != NULL) { \
      s->f_bsize = 1 << 20, s->f_frsize = 4096, s->f_blocks = 1 << 20; \
      s->f_bfree = s->f_bavail = 50 << 8; \
    } \
    return result; \
  }
REPORT(statfs, statfs)
REPORT(statfs64, statfs64)

/* A directory sync fails with errno UNSYNCED, unless the path contains UNSYNCED_BUT. */
int fsync(int fd) {
  struct stat s;
  char link[64], path[4096];
  const char *code = getenv("UNSYNCED"), *but = getenv("UNSYNCED_BUT");
  if (code != NULL && fstat(fd, &s) == 0 && S_ISDIR(s.st_mode)) {
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    path[length > 0 ? length : 0] = 0;
    if (but == NULL || strstr(path, but) == NULL) {
      errno = atoi(code);
      return -1;
    }
  }
  return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(fd);
}
