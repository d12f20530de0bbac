/* Free lists for small blocks. The collector frees thousands in a row, which overflows the allocator's own cache.
 *
 * A small block has a size that is a multiple of BLOCK_STEP, and holds the link to the next one while it is free.
 * The allocator counts listed blocks as in use, so they count towards the interpreter's memory limit. */

#define BLOCK_STEP 16
#define BLOCK_MAX (BLOCK_STEP * (sizeof ((global_State *)0)->spare / sizeof(void *) - 1))
#define SPARE_BYTES_MAX (1 << 20)

static size_t block_size(size_t size) {
  return size <= BLOCK_MAX ? (size + BLOCK_STEP - 1) & ~(size_t)(BLOCK_STEP - 1) : size;
}

static void free_block(global_State *g, void *block, size_t size) {
  if (size > BLOCK_MAX || g->sparebytes >= SPARE_BYTES_MAX) {
    g->frealloc(g->ud, block, size, 0);
  } else if (size > 0) {
    *(void **)block = g->spare[size / BLOCK_STEP];
    g->spare[size / BLOCK_STEP] = block;
    g->sparebytes += size;
  }
}

/* Has the contract of lua_Alloc. */
static void *resize_block(global_State *g, void *block, size_t old_size, size_t new_size) {
  void *spare = NULL;
  old_size = block_size(old_size);
  new_size = block_size(new_size);
  if (old_size == new_size) return block;
  if (new_size > 0) {
    spare = new_size <= BLOCK_MAX ? g->spare[new_size / BLOCK_STEP] : NULL;
    if (spare == NULL) return g->frealloc(g->ud, block, old_size, new_size);
    g->spare[new_size / BLOCK_STEP] = *(void **)spare;
    __builtin_prefetch(*(void **)spare, 1);
    g->sparebytes -= new_size;
    if (old_size == 0) return spare;
    memcpy(spare, block, old_size < new_size ? old_size : new_size);
  }
  free_block(g, block, old_size);
  return spare;
}

static void release_spare_blocks(global_State *g) {
  for (size_t size = BLOCK_STEP; size <= BLOCK_MAX; size += BLOCK_STEP) {
    void **list = &g->spare[size / BLOCK_STEP];
    while (*list != NULL) {
      void *block = *list;
      *list = *(void **)block;
      g->frealloc(g->ud, block, size, 0);
    }
  }
  g->sparebytes = 0;
}
