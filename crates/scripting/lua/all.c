/* The patched interpreter and its additions as one unit, so that the compiler can inline across files. */

#define luaall_c
#define LUA_CORE

#include <string.h>

#include "lstate.h"

#include "blocks.c"
#include "numbers.c"

#include "lapi.c"
#include "lcode.c"
#include "ldebug.c"
#include "ldo.c"
#include "ldump.c"
#include "lfunc.c"
#include "lgc.c"
#include "llex.c"
#include "lmem.c"
#include "lobject.c"
#include "lopcodes.c"
#include "lparser.c"
#include "lstate.c"
#include "lstring.c"
#include "ltable.c"
#include "ltm.c"
#include "lundump.c"
#include "lvm.c"
#include "lzio.c"

#include "lauxlib.c"
#include "lbaselib.c"
#include "ldblib.c"
#include "linit.c"
#include "liolib.c"
#include "lmathlib.c"
#include "loadlib.c"
#include "loslib.c"
#include "lstrlib.c"
#include "ltablib.c"

/* False if the table at this index has only an array part. */
LUA_API int redoubt_may_have_fields(lua_State *L, int index) {
  return hvalue(index2adr(L, index))->node != dummynode;
}

/* An upper bound on the bytes that a store into the table at this index allocates. `element` points to the key if that is an
 * integer. Only a new key in a table without a free node causes a rehash, which at most doubles each part. */
LUA_API size_t redoubt_bytes_to_store(lua_State *L, int index, const int *element) {
  Table *table = hvalue(index2adr(L, index));
  size_t nodes = sizenode(table);
  if (element != NULL && luaH_getnum(table, *element) != luaO_nilobject) return 0;
  /* Lua's own search would skip these nodes too. */
  for (; table->lastfree > table->node; table->lastfree--) {
    if (ttisnil(gkey(table->lastfree - 1))) return 0;
  }
  return 2 * nodes * sizeof(Node) + 2 * (table->sizearray + nodes + 1) * sizeof(TValue);
}
