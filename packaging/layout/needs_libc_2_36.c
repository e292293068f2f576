/* Packed relocations need glibc 2.36, which dpkg-shlibdeps does not see. It does see a function of that version, and
   writes the version into the package's dependencies. */
#include <stdint.h>
#include <stdlib.h>

__attribute__((used, retain)) static uint32_t (*const new_in_2_36)(void) = arc4random;
