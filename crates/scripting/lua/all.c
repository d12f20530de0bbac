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
