/* A module for tests, whose commands change the dataset of one server alone: they say that they only read, and replicate nothing.
 *
 *     stray.set key value
 *     stray.call command key ..
 *
 * Only what it needs of the module API is declared here; the first word of a context is the function that finds the rest. */
#include <stddef.h>

typedef struct Context Context;
typedef struct String String;
typedef struct Key Key;
typedef struct Reply Reply;

enum { ERR = 1, READ = 1, WRITE = 2, API_VERSION = 1 };

static void (*SetModuleAttribs)(Context *, const char *, int, int);
static int (*CreateCommand)(Context *, const char *, int (*)(Context *, String **, int), const char *, int, int, int);
static int (*WrongArity)(Context *);
static Key *(*OpenKey)(Context *, String *, int);
static void (*CloseKey)(Key *);
static int (*StringSet)(Key *, String *);
static int (*ReplyWithLongLong)(Context *, long long);
static const char *(*StringPtrLen)(String *, size_t *);
static Reply *(*Call)(Context *, const char *, const char *, ...);
static int (*ReplyWithCallReply)(Context *, Reply *);
static void (*FreeCallReply)(Reply *);

static int set(Context *ctx, String **words, int count) {
    if (count != 3) return WrongArity(ctx);
    Key *key = OpenKey(ctx, words[1], READ | WRITE);
    StringSet(key, words[2]);
    CloseKey(key);
    return ReplyWithLongLong(ctx, 1);
}

static int call(Context *ctx, String **words, int count) {
    if (count < 3) return WrongArity(ctx);
    Reply *reply = Call(ctx, StringPtrLen(words[1], NULL), "Ev", words + 2, (size_t)(count - 2));
    ReplyWithCallReply(ctx, reply);
    FreeCallReply(reply);
    return 0;
}

#define FIND(name) find("RedisModule_" #name, (void **)&name)

int RedisModule_OnLoad(Context *ctx, String **, int) {
    int (*find)(const char *, void **) = (int (*)(const char *, void **))((void **)ctx)[0];
    FIND(SetModuleAttribs), FIND(CreateCommand), FIND(WrongArity), FIND(OpenKey), FIND(CloseKey), FIND(StringSet);
    FIND(ReplyWithLongLong), FIND(StringPtrLen), FIND(Call), FIND(ReplyWithCallReply), FIND(FreeCallReply);
    SetModuleAttribs(ctx, "stray", 1, API_VERSION);
    return CreateCommand(ctx, "stray.set", set, "readonly", 1, 1, 1) ||
           CreateCommand(ctx, "stray.call", call, "readonly", 2, 2, 1);
}
