/* Conversions between numbers and text that avoid printf and strtod for small natural numbers, with the same results. */

#include <math.h>
#include <stdio.h>

/* "%.14g" writes up to 14 digits without an exponent. */
#define PLAIN_DIGITS 14
#define PLAIN_END 1e14

static void format_number(char *out, lua_Number number) {
  char digits[PLAIN_DIGITS], *first = digits + PLAIN_DIGITS;
  unsigned long long rest = number >= 1 && number < PLAIN_END ? (unsigned long long)number : 0;
  if (rest == 0 || (lua_Number)rest != number) {
    lua_number2str(out, number);
    return;
  }
  for (; rest > 0; rest /= 10) *--first = (char)('0' + rest % 10);
  while (first < digits + PLAIN_DIGITS) *out++ = *first++;
  *out = '\0';
}

static int parse_digits(const char *text, lua_Number *number) {
  unsigned long long sum = 0;
  int count = 0;
  for (; count < PLAIN_DIGITS && text[count] >= '0' && text[count] <= '9'; count++) sum = sum * 10 + (text[count] - '0');
  *number = (lua_Number)sum;
  return count > 0 && text[count] == '\0';
}

/* Outside their domains some functions of a static glibc give "-nan", and those of the shared one, as in Redis, "nan". */
static lua_Number within(lua_Number low, lua_Number high, double (*function)(double), lua_Number number) {
  return number < low || number > high ? NAN : function(number);
}
