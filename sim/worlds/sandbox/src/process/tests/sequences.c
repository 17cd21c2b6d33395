// Makes random file and lock calls in two processes, and prints each with its result. The output
// must be the same natively and on the guest kernel.
//
//   sequences native|sandbox FIRST LAST     runs these seeds, each in a new directory
//
// No call blocks, and only one process acts at a time. File systems and releases of Linux differ in
// the following, so it is left out or normalized:
//
// * the sizes, link counts, offsets and order of directories, and all times and block counts;
// * where `SEEK_DATA` and `SEEK_HOLE` find holes, and the largest size of a file;
// * collapsing and inserting ranges, and whether `FALLOC_FL_ZERO_RANGE` exists;
// * whether `rename` onto a directory with entries gives EEXIST or ENOTEMPTY, and whether it
//   reports that before a slash that follows a file's name;
// * `O_CREAT` with `O_DIRECTORY`, `F_OFD_GETLK` for neither a read nor a write lock, and which of a
//   bad descriptor and a bad operation `flock` reports.
//
// Also left out are two calls that have two faults at once, of which the guest kernel reports the
// other one: see `place_of_pair` and `open_any`.
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { STEPS = 400, SLOTS = 6, PAGE = 4096, FAR = 1 << 20 };
#define COUNT(array) (sizeof(array) / sizeof *(array))
#define ANY(...) ((long[]){__VA_ARGS__})[below(COUNT(((long[]){__VA_ARGS__})))]

static int is_native, is_child;
// The descriptors of this process, or -1. Their numbers differ, so the output names their slots.
static int slots[SLOTS];
// How many of `NAMES` the current sequence uses. With few names, calls meet on the same file.
static int name_count;
static unsigned char buffer[FAR];

// Drawing. Each draw is a statement or an operand of `?:`, so that C defines their order.

static uint64_t state;
static uint64_t below(uint64_t bound) {
    state = state * 6364136223846793005u + 1442695040888963407u;
    return (state >> 33) % bound;
}
static int sometimes(int one_in, int flag) { return below(one_in) ? 0 : flag; }

// Mostly an open slot.
static int slot(void) {
    int at = below(SLOTS);
    for (int tries = 0; tries < 3 && slots[at] < 0; tries++) at = below(SLOTS);
    return at;
}

// A position or a size, often near the boundary of a page, and rarely negative.
static long position(void) {
    if (!below(30)) return -1;
    long base = ANY(0, 0, 0, 1, 2, 3) * PAGE;
    return base + ANY(0, 0, 1, 9, 100, PAGE - 1);
}

// No path leaves the sequence's directory, because each begins with a name, and has one `..` at most.
static const char *const NAMES[] = {"a", "b", "d", "d/a", "d/e", "e", "d/e/a", "e/a", "a/b"};
static const char *name(void) { return NAMES[below(name_count)]; }

typedef struct { int directory; char path[16], shown[32]; } Place;
static Place place(void) {
    Place it = {AT_FDCWD};
    strcpy(it.path, name());
    if (!below(10)) strcat(it.path, (const char *[]){"/", "/", "/.", "/.."}[below(4)]);
    if (below(8)) return strcpy(it.shown, it.path), it;
    int at = slot();
    it.directory = slots[at];
    return sprintf(it.shown, "#%d/%s", at, it.path), it;
}
static int has_slash(Place it) { return strchr(it.path, 0)[-1] == '/'; }

// Printing.

// Prints a call with its result, and returns the result.
static long show(long result, const char *format, ...) {
    const char *error = result == -1 ? strerror(errno) : "";
    va_list arguments;
    va_start(arguments, format);
    printf("%s ", is_child ? "child" : "parent"), vprintf(format, arguments);
    printf(" = %ld %s\n", result, error);
    va_end(arguments);
    return result;
}

static unsigned hash(const void *bytes, long count) {
    unsigned sum = 0;
    for (long at = 0; at < count; at++) sum = sum * 31 + ((unsigned char *)bytes)[at];
    return sum;
}

static void show_status(const struct stat *it) {
    if (S_ISDIR(it->st_mode)) puts("  directory");
    else printf("  mode %o, %ld bytes, %ld links\n", it->st_mode, it->st_size, (long)it->st_nlink);
}

static int is_directory(int descriptor) {
    struct stat status;
    return !fstat(descriptor, &status) && S_ISDIR(status.st_mode);
}

// Whether a descriptor is that of a directory which has not been removed.
static int is_live_directory(int descriptor) {
    char link[32], target[PATH_MAX] = "";
    sprintf(link, "/proc/self/fd/%d", descriptor), readlink(link, target, sizeof target - 1);
    return is_directory(descriptor) && !strstr(target, " (deleted)");
}

// A place for `link` or `rename`. If one of their paths begins at a bad descriptor, and the other
// is bad too, the guest kernel may report the other error than Linux does.
static Place place_of_pair(void) {
    for (Place it;;)
        if ((it = place()).directory == AT_FDCWD || is_live_directory(it.directory)) return it;
}

// Descriptors.

// Puts a new descriptor into a slot, and closes the old one. Returns 0, or -1 for no descriptor.
static int keep(int at, int descriptor) {
    if (descriptor < 0) return -1;
    close(slots[at]), slots[at] = descriptor;
    return 0;
}

static void open_any(void) {
    int at = below(SLOTS), flags = below(40) ? ANY(O_RDWR, O_RDWR, O_RDWR, O_RDONLY, O_WRONLY) : O_ACCMODE;
    flags |= below(8) ? sometimes(2, O_CREAT) : O_DIRECTORY;
    if (flags & O_DIRECTORY && below(4)) flags &= ~O_ACCMODE;
    if (flags & O_CREAT) flags |= sometimes(6, O_EXCL);
    static const int RARE[][2] = {{8, O_TRUNC}, {6, O_APPEND}, {10, O_NOFOLLOW}, {12, O_PATH}, {6, O_CLOEXEC},
                                  {10, O_NONBLOCK}, {60, O_SYNC}, {60, O_DSYNC}};
    for (int index = 0; index < COUNT(RARE); index++) flags |= sometimes(RARE[index][0], RARE[index][1]);
    Place it = place();
    // In a removed directory, Linux complains about the slash, and the guest kernel about the directory.
    if (has_slash(it) && it.directory != AT_FDCWD && !is_live_directory(it.directory)) flags &= ~O_CREAT;
    show(keep(at, openat(it.directory, it.path, flags, 0600)), "open %s %#o as #%d", it.shown, flags, at);
}

static void close_any(void) {
    int at = slot();
    show(close(slots[at]), "close #%d", at), slots[at] = -1;
}

static void duplicate(void) {
    int from = slot(), to = below(SLOTS), flags = ANY(0, O_CLOEXEC, O_CLOEXEC, O_APPEND);
    if (slots[to] < 0) show(keep(to, dup(slots[from])), "dup #%d as #%d", from, to);
    else if (below(2)) show(dup2(slots[from], slots[to]) < 0 ? -1 : 0, "dup2 #%d #%d", from, to);
    else show(dup3(slots[from], slots[to], flags) < 0 ? -1 : 0, "dup3 #%d #%d %#o", from, to, flags);
}

static void change_flags(void) {
    int at = slot(), flags = ANY(0, O_APPEND, O_NONBLOCK, O_RDWR | O_TRUNC);
    if (below(2)) show(fcntl(slots[at], F_SETFL, flags), "F_SETFL #%d %#o", at, flags);
    show(fcntl(slots[at], F_GETFL), "F_GETFL #%d", at), show(fcntl(slots[at], F_GETFD), "F_GETFD #%d", at);
}

// Content.

static void read_any(void) {
    int at = slot();
    long size = labs(position()), offset = position();
    long count = below(2) ? show(read(slots[at], buffer, size), "read #%d %ld", at, size)
                          : show(pread(slots[at], buffer, size, offset), "pread #%d %ld at %ld", at, size, offset);
    if (count > 0) printf("  %08x\n", hash(buffer, count));
}

static void write_any(void) {
    int at = slot(), first = below(256), stride = below(3);
    long size = labs(position()), offset = position();
    for (long index = 0; index < size; index++) buffer[index] = first + index * stride;
    if (below(2)) show(write(slots[at], buffer, size), "write #%d %ld", at, size);
    else show(pwrite(slots[at], buffer, size, offset), "pwrite #%d %ld at %ld", at, size, offset);
}

static void seek(void) {
    int at = slot(), whence = ANY(SEEK_SET, SEEK_CUR, SEEK_CUR, SEEK_END, SEEK_END, SEEK_DATA, SEEK_HOLE, 9);
    long distance = position();
    if (!below(3)) distance = -distance;
    if (whence == SEEK_DATA || whence == SEEK_HOLE) distance = FAR;
    if (!is_directory(slots[at])) show(lseek(slots[at], distance, whence), "lseek #%d %ld from %d", at, distance, whence);
}

static void resize(void) {
    int at = slot();
    long length = position();
    const char *path = name();
    if (below(4)) show(ftruncate(slots[at], length), "ftruncate #%d %ld", at, length);
    else show(truncate(path, length), "truncate %s %ld", path, length);
}

static void allocate(void) {
    enum { KEEP = FALLOC_FL_KEEP_SIZE, PUNCH = FALLOC_FL_PUNCH_HOLE, ZERO = FALLOC_FL_ZERO_RANGE };
    int at = slot(), mode = ANY(0, 0, KEEP, PUNCH | KEEP, PUNCH | KEEP, ZERO, ZERO | KEEP, PUNCH, PUNCH | ZERO | KEEP);
    long offset = position(), length = position();
    int result = fallocate(slots[at], mode, offset, length);
    // tmpfs cannot zero a range. These two calls have the same effect.
    if (is_native && result && errno == EOPNOTSUPP && (mode & ~KEEP) == ZERO)
        result = fallocate(slots[at], PUNCH | KEEP, offset, length) ?: fallocate(slots[at], mode & KEEP, offset, length);
    show(result, "fallocate #%d %#x %ld at %ld", at, mode, length, offset);
}

static void sync_any(void) {
    int at = slot();
    if (below(2)) show(fsync(slots[at]), "fsync #%d", at);
    else show(fdatasync(slots[at]), "fdatasync #%d", at);
}

// Shows a slot's status, and its whole content.
static void inspect(int at) {
    struct stat status;
    if (show(fstat(slots[at], &status), "fstat #%d", at)) return;
    show_status(&status);
    long count = pread(slots[at], buffer, sizeof buffer, 0);
    if (count > 0) printf("  %ld bytes %08x\n", count, hash(buffer, count));
}
static void inspect_any(void) { inspect(slot()); }

// Reads the file through a mapping. That may stay, so that later changes must reach its pages too.
static void map(void) {
    int at = slot();
    struct stat status;
    if (fstat(slots[at], &status) || !S_ISREG(status.st_mode) || !status.st_size) return;
    int protection = PROT_READ | sometimes(2, PROT_WRITE);
    char *mapped = mmap(0, status.st_size, protection, MAP_SHARED, slots[at], 0);
    if (show(mapped == MAP_FAILED ? -1 : 0, "mmap #%d %d", at, protection)) return;
    if (protection & PROT_WRITE) mapped[below(status.st_size)] = 'm';
    printf("  %08x\n", hash(mapped, status.st_size));
    if (below(2)) munmap(mapped, status.st_size);
}

// Names.

static void look_up(void) {
    struct stat status;
    Place it = place();
    int flags = sometimes(2, AT_SYMLINK_NOFOLLOW);
    if (!show(fstatat(it.directory, it.path, &status, flags), "stat %s %#x", it.shown, flags)) show_status(&status);
}

static void list(void) {
    const char *path = below(2) ? "." : name();
    struct dirent **entries;
    int count = show(scandir(path, &entries, 0, alphasort), "list %s", path);
    for (int index = 0; index < count; index++) printf("  %s\n", entries[index]->d_name);
}

static void make_directory(void) {
    Place it = place();
    show(mkdirat(it.directory, it.path, 0700), "mkdir %s", it.shown);
}

static void remove_any(void) {
    Place it = place();
    int flags = sometimes(2, AT_REMOVEDIR);
    show(unlinkat(it.directory, it.path, flags), "%s %s", flags ? "rmdir" : "unlink", it.shown);
}

static void link_any(void) {
    Place from = place_of_pair(), to = place_of_pair();
    int flags = sometimes(3, AT_SYMLINK_FOLLOW);
    const char *target = name();
    if (!below(3)) show(symlinkat(target, to.directory, to.path), "symlink %s %s", target, to.shown);
    else show(linkat(from.directory, from.path, to.directory, to.path, flags), "link %s %s %#x", from.shown, to.shown, flags);
}

static void rename_any(void) {
    Place from = place_of_pair(), to = place_of_pair();
    int flags = sometimes(5, RENAME_NOREPLACE);
    int result = renameat2(from.directory, from.path, to.directory, to.path, flags);
    if (is_native && result && errno == EEXIST && !flags) errno = ENOTEMPTY;
    if (result && errno == ENOTEMPTY && (has_slash(from) || has_slash(to))) errno = ENOTDIR;
    show(result, "rename %s %s %d", from.shown, to.shown, flags);
}

// Locks.

static void lock_whole(void) {
    int at = slot(), operation = ANY(LOCK_SH, LOCK_SH, LOCK_EX, LOCK_EX, LOCK_UN);
    if (!below(30) && slots[at] >= 0 && !(fcntl(slots[at], F_GETFL) & O_PATH)) operation = LOCK_SH | LOCK_EX;
    show(flock(slots[at], operation | LOCK_NB), "flock #%d %d", at, operation);
}

static void lock_range(void) {
    int at = slot(), command = ANY(F_SETLK, F_SETLK, F_GETLK, F_OFD_SETLK, F_OFD_SETLK, F_OFD_GETLK);
    struct flock range = {0};
    range.l_type = below(40) ? ANY(F_RDLCK, F_RDLCK, F_WRLCK, F_WRLCK, F_UNLCK) : 7;
    if (command == F_OFD_GETLK && range.l_type != F_RDLCK) range.l_type = F_WRLCK;
    range.l_whence = below(5) || is_directory(slots[at]) ? SEEK_SET : ANY(SEEK_CUR, SEEK_END, SEEK_END, 7);
    range.l_start = below(15) ? below(10) : ANY(-1, -5, INT64_MAX - 1, INT64_MAX);
    range.l_len = below(15) ? ANY(0, 1, 1, 2, 2, 3, 5, -1, -3) : ANY(INT64_MAX, INT64_MIN);
    range.l_pid = sometimes(40, 1);
    const struct flock asked = range;
    int result = show(fcntl(slots[at], command, &range), "fcntl #%d %d type %d, %ld at %ld from %d, pid %d", at, command,
                      asked.l_type, asked.l_len, asked.l_start, asked.l_whence, asked.l_pid);
    if (result || (command != F_GETLK && command != F_OFD_GETLK)) return;
    const char *owner = range.l_pid == -1 ? "a description" : range.l_pid == getpid() ? "itself" : "the other";
    if (range.l_type == F_UNLCK) puts("  free");
    else printf("  type %d, %ld at %ld from %d, of %s\n", range.l_type, range.l_len, range.l_start, range.l_whence, owner);
}

// Sequences.

// The weights of the calls, in the three kinds of sequences: about content, names and locks.
static const struct { void (*call)(void); int weights[3]; } CALLS[] = {
    {open_any, {10, 18, 10}}, {close_any, {2, 2, 3}},   {duplicate, {3, 2, 4}},   {change_flags, {3, 2, 1}},
    {read_any, {12, 2, 0}},   {write_any, {18, 5, 2}},  {seek, {8, 1, 2}},        {resize, {8, 2, 1}},
    {allocate, {14, 1, 0}},   {sync_any, {1, 2, 0}},    {inspect_any, {12, 8, 0}}, {map, {2, 0, 0}},
    {look_up, {2, 8, 0}},     {list, {0, 3, 0}},        {make_directory, {0, 12, 0}}, {remove_any, {2, 14, 1}},
    {link_any, {1, 8, 1}},    {rename_any, {1, 12, 1}}, {lock_whole, {1, 2, 18}}, {lock_range, {1, 2, 56}},
};

typedef struct { uint64_t state; int kind; } Step;
static void perform(Step step) {
    int total = 0, index = 0;
    state = step.state;
    for (int each = 0; each < COUNT(CALLS); each++) total += CALLS[each].weights[step.kind];
    for (int left = below(total); (left -= CALLS[index].weights[step.kind]) >= 0;) index++;
    CALLS[index].call(), fflush(stdout);
}

// The child inherits the parent's descriptors, and performs the steps that it gets through a pipe.
static struct { int id, steps, answers; } child;
static void start_child(void) {
    int steps[2], answers[2];
    if (pipe(steps) || pipe(answers)) exit(1);
    puts("fork"), fflush(stdout);
    if (!(child.id = fork())) {
        close(steps[1]), is_child = 1;
        for (Step step; read(steps[0], &step, sizeof step) > 0; write(answers[1], "", 1)) perform(step);
        _exit(0);
    }
    close(steps[0]), close(answers[1]), child.steps = steps[1], child.answers = answers[0];
}
static void end_child(void) {
    int how;
    close(child.steps), close(child.answers);
    if (waitpid(child.id, &how, 0) < 0 || how) exit(1);
}

static void run(long seed) {
    char directory[32];
    sprintf(directory, "%ld", seed), printf("seed %ld\n", seed);
    if (mkdir(directory, 0700) || chdir(directory)) exit(1);
    int kind = seed % 3;
    state = seed, name_count = kind == 1 ? 3 + below(COUNT(NAMES) - 2) : 1 + below(2);
    memset(slots, -1, sizeof slots), start_child();
    for (int count = 0; count < STEPS; count++) {
        if (!below(100)) end_child(), start_child();
        int is_for_child = !below(3);
        Step step = {below(1u << 31), kind};
        uint64_t resumed = state;
        if (!is_for_child) perform(step);
        else if (write(child.steps, &step, sizeof step) < 0 || read(child.answers, buffer, 1) < 1) exit(1);
        state = resumed;
    }
    end_child();
    for (int at = 0; at < SLOTS; at++) inspect(at), close(slots[at]);
    if (chdir("..")) exit(1);
}

int main(int count, char **arguments) {
    is_native = !strcmp(arguments[1], "native"), umask(0);
    for (long seed = atol(arguments[2]); seed <= atol(arguments[3]); seed++) run(seed);
    return 0;
}
