// Spins if it sees several processors: in its own code, or with an argument in the C library.
#include <pthread.h>
#include <unistd.h>

int main(int count, char **arguments) {
    pthread_spinlock_t lock;
    pthread_spin_init(&lock, 0);
    if (sysconf(_SC_NPROCESSORS_ONLN) == 1) return 0;
    for (;;) if (count > 1) pthread_spin_lock(&lock);
}
