/* Prepares a command as systemd does when it starts a service, with the functions of
 * libsystemd-shared, and prints it instead of running it.
 *
 *   start [set NAME=VALUE | file PATTERN | optional PATTERN | unset NAME]... expand|keep WORD...
 *   start record WORD...      stands in for etcd behind a wrapper, and prints its own environment
 *
 * Each word is printed after an A, each variable after an E, and both end with a zero byte.
 *
 * Read, not run: the order of the calls is that of exec_context_load_environment and exec_child in
 * systemd's src/core/execute.c. */

#include <glob.h>
#include <stdio.h>
#include <string.h>

/* The library is private to systemd, so it has no headers. */
int safe_glob(const char *pattern, int flags, glob_t *found);
int load_env_file(FILE *file, const char *path, char ***variables);
char **strv_env_clean_with_callback(char **variables, void *callback, void *data);
char **_strv_env_merge(char **first, ...);
char **strv_env_delete(char **variables, size_t lists, ...);
#if SYSTEMD_VERSION >= 254
int replace_env_argv(char **words, char **variables, char ***expanded, char ***unset, char ***bad);
#else
char **replace_env_argv(char **words, char **variables);
#endif

extern char **environ;

static char **merge(char **earlier, char **later) {
    return _strv_env_merge(earlier, later, (char **)-1);
}

static int load(const char *pattern, char ***variables) {
    glob_t found = {0};
    if (safe_glob(pattern, 0, &found) < 0) return -1;
    for (size_t at = 0; at < found.gl_pathc; at++) {
        char **loaded = NULL;
        if (load_env_file(NULL, found.gl_pathv[at], &loaded) < 0) return -1;
        if (loaded) *variables = merge(*variables, strv_env_clean_with_callback(loaded, NULL, NULL));
    }
    return 0;
}

static int print(char **words, char **variables) {
    for (; words && *words; words++) printf("A%s%c", *words, 0);
    for (; variables && *variables; variables++) printf("E%s%c", *variables, 0);
    return 0;
}

int main(int count, char **words) {
    char **variables = (char *[]){NULL};
    if (count > 1 && !strcmp(words[1], "record")) return print(words + 1, environ);
    for (words++; words[0] && words[1]; words += 2) {
        char *one[] = {words[1], NULL};
        if (!strcmp(*words, "set")) {
            variables = merge(variables, one);
        } else if (!strcmp(*words, "unset")) {
            variables = strv_env_delete(variables, 1, one);
        } else if (!strcmp(*words, "keep")) {
            return print(words + 1, variables);
        } else if (!strcmp(*words, "expand")) {
#if SYSTEMD_VERSION >= 254
            char **expanded = NULL;
            if (replace_env_argv(words + 1, variables, &expanded, NULL, NULL) < 0) return 1;
#else
            char **expanded = replace_env_argv(words + 1, variables);
            if (!expanded) return 1;
#endif
            return print(expanded, variables);
        } else if (load(words[1], &variables) < 0 && strcmp(*words, "optional")) {
            fprintf(stderr, "systemd cannot load %s\n", words[1]);
            return 1;
        }
    }
    return 2;
}
