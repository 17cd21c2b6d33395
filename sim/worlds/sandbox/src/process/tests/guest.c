// Small programs for the tests of the guest kernel. The first argument selects one.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <cpuid.h>
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

static const char *outcome(long result) { return result < 0 ? strerror(errno) : "ok"; }

static long millis(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void *racer(void *name) {
    for (int i = 0; i < 200; i++) write(1, name, 1);
    return 0;
}

static void race(void) {
    pthread_t threads[3];
    for (int i = 0; i < 3; i++) pthread_create(&threads[i], 0, racer, &"abc"[i]);
    for (int i = 0; i < 3; i++) pthread_join(threads[i], 0);
    unsigned long random;
    getrandom(&random, sizeof random, 0);
    printf(" %lx %llx %p %p %d\n", random, __rdtsc(), malloc(1), (void *)&random, getpid());
}

static void sleeper(void) {
    long monotonic = millis(CLOCK_MONOTONIC), wall = millis(CLOCK_REALTIME);
    sleep(3600);
    printf("%ld %ld\n", (millis(CLOCK_MONOTONIC) - monotonic) / 1000, (millis(CLOCK_REALTIME) - wall) / 1000);
}

static sigjmp_buf recovery;
static void on_term(int signal) { printf("signal %d\n", signal); }
static void on_fault(int signal, siginfo_t *info, void *context) {
    printf("fault at %p\n", info->si_addr);
    siglongjmp(recovery, 1);
}

static void signals(void) {
    sigaction(SIGSEGV, &(struct sigaction){.sa_sigaction = on_fault, .sa_flags = SA_SIGINFO}, 0);
    if (!sigsetjmp(recovery, 1)) *(volatile int *)16 = 1;
    signal(SIGTERM, on_term);
    printf("%u s left\n", sleep(10));
    signal(SIGTERM, SIG_DFL);
    sleep(10);
}

static void files(void) {
    mkdir("dir", 0700);
    int file = open("dir/../dir/a", O_RDWR | O_CREAT, 0600), again = open("./dir/a", O_RDWR);
    write(file, "one", 3);
    char *mapped = mmap(0, 1 << 30, PROT_READ, MAP_SHARED, file, 0);
    pwrite(again, "two", 3, 8192);
    printf("%s %s %ld\n", mapped, mapped + 8192, lseek(file, 0, SEEK_END));
    flock(file, LOCK_EX);
    puts(outcome(flock(again, LOCK_EX | LOCK_NB)));
    close(file);
    puts(outcome(flock(again, LOCK_EX | LOCK_NB)));
    munmap(mapped, 1 << 30);
    puts(outcome(flock(again, LOCK_EX | LOCK_NB)));
    puts(outcome(open("dir/a", O_CREAT | O_EXCL, 0600)));
    puts(outcome(rmdir("dir")));
    rename("dir/a", "b");
    struct dirent **entries;
    for (int count = scandir(".", &entries, 0, alphasort); count--; entries++) printf("%s %d\n", entries[0]->d_name, entries[0]->d_type == DT_DIR);
}

static void *appender(void *name) {
    for (int i = 0; i < 200; i++) {
        int file = open("log", O_WRONLY | O_CREAT | O_APPEND, 0600);
        write(file, name, 1);
        close(file);
    }
    return 0;
}

// Threads open one file and append to it at once, while it stays open here.
static void append(void) {
    int file = open("log", O_RDONLY | O_CREAT, 0600);
    pthread_t threads[3];
    for (int i = 0; i < 3; i++) pthread_create(&threads[i], 0, appender, &"abc"[i]);
    for (int i = 0; i < 3; i++) pthread_join(threads[i], 0);
    int counts[256] = {0};
    for (unsigned char byte; read(file, &byte, 1) == 1;) counts[byte]++;
    printf("%d %d %d\n", counts['a'], counts['b'], counts['c']);
}

// A private mapping follows its file until a page is copied, or the mapping replaced.
static void private(void) {
    int file = open("a", O_RDWR | O_CREAT, 0600);
    for (int page = 0; page < 3; page++) pwrite(file, "old", 4, 4096 * page);
    char *mapped = mmap(0, 3 * 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE, file, 0);
    char *fresh = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (madvise(mapped + 4096, 4096, 23 /* MADV_POPULATE_WRITE */)) mapped[4096] = 'o';
    mremap(strcpy(fresh, "own"), 4096, 4096, MREMAP_MAYMOVE | MREMAP_FIXED, mapped + 8192);
    for (int page = 0; page < 3; page++) pwrite(file, "new", 4, 4096 * page);
    printf("%s %s %s\n", mapped, mapped + 4096, mapped + 8192);
}

// Counts in a file, which it reads through a shared mapping and changes by writing.
static void counter(void) {
    int file = open("count", O_RDWR | O_CREAT, 0600);
    ftruncate(file, 4096);
    volatile long *mapped = mmap(0, 4096, PROT_READ, MAP_SHARED, file, 0);
    for (long next; (next = *mapped + 1); usleep(1000)) pwrite(file, &next, sizeof next, 0), printf("%ld\n", *mapped);
}

// Appends a byte to a log and then says so, again and again.
static void logger(int syncs) {
    int file = open("log", O_WRONLY | O_CREAT | O_APPEND, 0600);
    fsync(open("/", O_RDONLY));
    while (write(file, "x", 1) == 1 && (syncs ? fsync(file) : usleep(1000)) == 0) write(1, "x", 1);
    printf(" %s\n", strerror(errno));
}

static void report(const char *what, long result) {
    if (result < 0) printf("%s: %s\n", what, strerror(errno));
    else printf("%s: %ld\n", what, result);
}

// The disk fills up while this sleeps.
static void reserved(void) {
    enum { K = 64 << 10 };
    int file = open("a", O_RDWR | O_CREAT, 0600);
    write(file, "old", 3), fallocate(file, 0, K, 2 * K), fallocate(file, FALLOC_FL_KEEP_SIZE, 4 * K, K);
    fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 2 * K, K), fsync(file), sleep(1);
    report("written", pwrite(file, "data", 4, 0));
    report("reserved", pwrite(file, "data", 4, K + 9));
    report("reserved beyond the end", pwrite(file, "data", 4, 4 * K));
    report("partly reserved", pwrite(file, "data", 4, 2 * K - 2));
    report("hole", pwrite(file, "data", 4, K / 2));
    report("punched", pwrite(file, "data", 4, 2 * K));
    report("reserve again", fallocate(file, 0, K, K));
    report("reserve more", fallocate(file, 0, 0, 3 * K));
    report("reserve more beyond the end", fallocate(file, FALLOC_FL_KEEP_SIZE, 8 * K, K));
    report("extend", ftruncate(file, 16 * K));
    report("new file", write(open("b", O_WRONLY | O_CREAT, 0600), "data", 4));
}

static void outside(void) {
    puts(outcome(open("/etc/passwd", O_RDONLY)));
    puts(outcome(open("/lib/../proc/self/maps", O_RDONLY)));
}

static void stores(void) {
    int file = open("mapped", O_RDWR | O_CREAT, 0600);
    ftruncate(file, 2), fsync(open("/", O_RDONLY));
    char *mapped = mmap(0, 2, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    mapped[0] = 'a', msync(mapped, 2, MS_SYNC), mapped[1] = 'b', pause();
}

// The second host sends the first a letter each second.
static void datagrams(int sends) {
    struct sockaddr_in address = {AF_INET, htons(53), {inet_addr("10.0.0.1")}};
    int end = socket(AF_INET, SOCK_DGRAM, 0);
    (sends ? connect : bind)(end, (void *)&address, sizeof address);
    for (char letter = 'a'; letter <= 'c'; letter++) sends ? sleep(1), write(end, &letter, 1) : write(1, &letter, read(end, &letter, 1));
}

static void refused(void) {
    long value = 1;
    fcntl(1, F_GETLEASE), ioctl(1, FIOQSIZE, &value), prctl(PR_GET_TSC, &value);
    setsockopt(socket(AF_INET, SOCK_DGRAM, 0), SOL_SOCKET, SO_TIMESTAMP, &value, 4);
}

// As HotSpot does, commits memory, writes two functions there, and first calls the one without CPUID.
static void generated(void) {
    void *code = mmap(0, 4096, 0, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    mmap(code, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
    // ret; then push rbp; push rbx; mov eax, edi; cpuid; pop rbx; pop rbp; ret
    ((void (*)(void))strcpy(code, "\xc3\x55\x53\x89\xf8\x0f\xa2\x5b\x5d\xc3"))();
    printf("%x\n", ((int (*)(int))(code + 1))(1));
}

// Begins to read only after a second, and then counts the bytes of one connection.
static void server(void) {
    int listener = socket(AF_INET, SOCK_STREAM, 0), epoll = epoll_create1(0);
    bind(listener, (void *)&(struct sockaddr_in){AF_INET, htons(80)}, sizeof(struct sockaddr_in));
    listen(listener, 1);
    struct sockaddr_in from;
    int connection = accept4(listener, (void *)&from, &(socklen_t){sizeof from}, SOCK_NONBLOCK);
    sleep(1);
    epoll_ctl(epoll, EPOLL_CTL_ADD, connection, &(struct epoll_event){EPOLLIN | EPOLLET});
    long total = 0, count;
    static char buffer[5000];
    while ((count = read(connection, buffer, sizeof buffer)))
        if (count > 0) total += count; else epoll_wait(epoll, &(struct epoll_event){0}, 1, -1);
    dprintf(connection, "%ld bytes from %s", total, inet_ntoa(from.sin_addr));
}

static void client(const char *name) {
    struct addrinfo *found;
    usleep(50000);
    int failure = getaddrinfo(name, "80", &(struct addrinfo){.ai_family = AF_INET}, &found);
    if (failure) exit(puts(gai_strerror(failure)) < 0);
    int connection = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(connection, found->ai_addr, found->ai_addrlen)) exit(puts(strerror(errno)) < 0);
    static char buffer[1 << 16];
    long began = millis(CLOCK_MONOTONIC);
    for (int i = 0; i < 200; i++) write(connection, buffer, sizeof buffer), usleep(100);
    long waited = millis(CLOCK_MONOTONIC) - began;
    shutdown(connection, SHUT_WR);
    recv(connection, buffer, sizeof buffer, 0);
    recv(connection, buffer + strlen(buffer), 100, 0);
    printf("%s, %s\n", buffer, waited > 900 ? "held back" : "at once");
}

// Waits for a peer that falls silent, with keepalive probes and this TCP_USER_TIMEOUT.
static void probing(int user_timeout) {
    int connection = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(connection, SOL_SOCKET, SO_KEEPALIVE, &(int){1}, 4);
    setsockopt(connection, SOL_TCP, TCP_KEEPIDLE, &(int){3}, 4);
    struct sockaddr_in to = {AF_INET, htons(80), {htonl(0x0a000001)}};
    connect(connection, (void *)&to, sizeof to);
    setsockopt(connection, SOL_TCP, TCP_KEEPINTVL, &(int){2}, 4);
    setsockopt(connection, SOL_TCP, TCP_KEEPCNT, &(int){2}, 4);
    setsockopt(connection, SOL_TCP, TCP_USER_TIMEOUT, &user_timeout, 4);
    long began = millis(CLOCK_MONOTONIC);
    while (read(connection, &to, 1) > 0) continue;
    printf("%s after %ld s\n", strerror(errno), (millis(CLOCK_MONOTONIC) - began) / 1000);
}

static void features(void) {
    unsigned a, b, c, d;
    __cpuid(1, a, b, c, d);
    printf("%x\n", c);
}

// Prints the word with the core's number, and the bytes of CPUID where they are an operand and data.
void core(void) {
    unsigned a, b, c, d, operand, data;
    asm volatile("mov $0xa20f, %0; jmp 2f; 1: .byte 0x0f, 0xa2; 2: movzwl 1b(%%rip), %1" : "=r"(operand), "=r"(data));
    __cpuid(1, a, b, c, d);
    printf("%x %x %x\n", b, operand, data);
}

__attribute__((noinline)) void spin_for_ever(void) { for (volatile int going = 1; going;) {} }

int main(int count, char **arguments) {
    setvbuf(stdout, 0, _IOLBF, 0);
#define CASE(name, call) if (!strcmp(arguments[1], name)) call
    CASE("race", race());
    CASE("sleep", sleeper());
    CASE("signals", signals());
    CASE("files", files());
    CASE("append", append());
    CASE("private", private());
    CASE("counter", counter());
    CASE("synced", logger(1));
    CASE("unsynced", logger(0));
    CASE("reserved", reserved());
    CASE("outside", outside());
    CASE("server", server());
    CASE("client", client(arguments[2]));
    CASE("probing", probing(atoi(arguments[2])));
    CASE("features", features());
    CASE("core", core());
    CASE("library", ((void (*)(void))dlsym(dlopen("/guest.so", RTLD_NOW), "core"))());
    CASE("spin", spin_for_ever());
    CASE("unknown", syscall(SYS_msgget, 0, 0));
    CASE("stores", stores());
    CASE("receiver", datagrams(0));
    CASE("sender", datagrams(1));
    CASE("refused", refused());
    CASE("generated", generated());
    CASE("pointer", syscall(SYS_uname, 8));
    return 0;
}
