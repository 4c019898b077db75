/* A module for tests, whose commands block their client and answer from a thread of their own:
 *
 *     slow.set key value milliseconds    writes a string
 *     slow.length key milliseconds       reads its length
 *
 * Only what it needs of the module API is declared here; the first word of a context is the function that finds the rest. */
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef struct Context Context;
typedef struct String String;
typedef struct Key Key;
typedef struct Blocked Blocked;

enum { OK = 0, ERR = 1, READ = 1, WRITE = 2, API_VERSION = 1 };

static void (*SetModuleAttribs)(Context *, const char *, int, int);
static int (*CreateCommand)(Context *, const char *, int (*)(Context *, String **, int), const char *, int, int, int);
static int (*WrongArity)(Context *);
static Blocked *(*BlockClient)(Context *, void *, void *, void *, long long);
static int (*UnblockClient)(Blocked *, void *);
static Context *(*GetThreadSafeContext)(Blocked *);
static void (*FreeThreadSafeContext)(Context *);
static void (*ThreadSafeContextLock)(Context *);
static void (*ThreadSafeContextUnlock)(Context *);
static String *(*CreateStringFromString)(Context *, const String *);
static void (*FreeString)(Context *, String *);
static int (*StringToLongLong)(const String *, long long *);
static Key *(*OpenKey)(Context *, String *, int);
static void (*CloseKey)(Key *);
static int (*StringSet)(Key *, String *);
static size_t (*ValueLength)(Key *);
static int (*Replicate)(Context *, const char *, const char *, ...);
static int (*ReplyWithLongLong)(Context *, long long);
static int (*ReplyWithError)(Context *, const char *);

struct job {
    Blocked *client;
    String *key, *value; /* value: NULL for a read */
    long long pause_ms;
};

static void *work(void *argument) {
    struct job *job = argument;
    usleep(job->pause_ms * 1000);
    Context *ctx = GetThreadSafeContext(job->client);
    ThreadSafeContextLock(ctx);
    Key *key = OpenKey(ctx, job->key, job->value ? READ | WRITE : READ);
    if (job->value) {
        StringSet(key, job->value);
        Replicate(ctx, "SET", "ss", job->key, job->value);
    }
    ReplyWithLongLong(ctx, key ? (long long)ValueLength(key) : 0);
    CloseKey(key);
    FreeString(NULL, job->key);
    if (job->value) FreeString(NULL, job->value);
    ThreadSafeContextUnlock(ctx);
    FreeThreadSafeContext(ctx);
    UnblockClient(job->client, NULL);
    free(job);
    return NULL;
}

static int begin(Context *ctx, String *key, String *value, String *pause) {
    struct job *job = malloc(sizeof(*job));
    pthread_t thread;
    StringToLongLong(pause, &job->pause_ms);
    job->key = CreateStringFromString(NULL, key);
    job->value = value ? CreateStringFromString(NULL, value) : NULL;
    job->client = BlockClient(ctx, NULL, NULL, NULL, 0);
    if (!job->client) return ReplyWithError(ctx, "ERR the client cannot be blocked"); /* Valkey, in a transaction */
    pthread_create(&thread, NULL, work, job);
    pthread_detach(thread);
    return OK;
}

static int set(Context *ctx, String **words, int count) {
    return count == 4 ? begin(ctx, words[1], words[2], words[3]) : WrongArity(ctx);
}

static int length(Context *ctx, String **words, int count) {
    return count == 3 ? begin(ctx, words[1], NULL, words[2]) : WrongArity(ctx);
}

#define FIND(name) find("RedisModule_" #name, (void **)&name)

int RedisModule_OnLoad(Context *ctx, String **, int) {
    int (*find)(const char *, void **) = (int (*)(const char *, void **))((void **)ctx)[0];
    FIND(SetModuleAttribs), FIND(CreateCommand), FIND(WrongArity), FIND(BlockClient), FIND(UnblockClient);
    FIND(GetThreadSafeContext), FIND(FreeThreadSafeContext), FIND(ThreadSafeContextLock), FIND(ThreadSafeContextUnlock);
    FIND(CreateStringFromString), FIND(FreeString), FIND(StringToLongLong), FIND(OpenKey), FIND(CloseKey);
    FIND(StringSet), FIND(ValueLength), FIND(Replicate), FIND(ReplyWithLongLong), FIND(ReplyWithError);
    SetModuleAttribs(ctx, "slow", 1, API_VERSION);
    if (CreateCommand(ctx, "slow.set", set, "write deny-oom", 1, 1, 1) == ERR) return ERR;
    return CreateCommand(ctx, "slow.length", length, "readonly", 1, 1, 1);
}
