/* Notes the first call of each function, in a program whose functions all begin with a breakpoint. Only for x86-64.
 * FOLDER has `code`, the program's true bytes by their address, and gets a file `calls/COMMAND.PID` for each process. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <link.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static unsigned char *program;
static const unsigned char *code;
static int calls;

static void on_breakpoint(int signal, siginfo_t *info, void *context) {
  (void)signal, (void)info;
  greg_t *next = &((ucontext_t *)context)->uc_mcontext.gregs[REG_RIP];
  uint64_t address = (unsigned char *)--*next - program;
  program[address] = code[address];
  if (write(calls, &address, sizeof address) != sizeof address) abort();
}

/* The first object is the program. */
static int make_writable(struct dl_phdr_info *object, size_t size, void *unused) {
  (void)size, (void)unused;
  program = (unsigned char *)object->dlpi_addr;
  for (const ElfW(Phdr) *part = object->dlpi_phdr; part < object->dlpi_phdr + object->dlpi_phnum; part++) {
    if (part->p_type != PT_LOAD || !(part->p_flags & PF_X)) continue;
    size_t lead = part->p_vaddr % getpagesize();
    if (mprotect(program + part->p_vaddr - lead, part->p_memsz + lead, PROT_READ | PROT_WRITE | PROT_EXEC)) abort();
  }
  return 1;
}

__attribute__((constructor)) static void begin(int argc, char **argv) {
  char path[4096];
  snprintf(path, sizeof path, "%s/calls/%s.%d", FOLDER, argc > 1 ? argv[1] : "none", getpid());
  calls = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
  int file = open(FOLDER "/code", O_RDONLY);
  code = mmap(NULL, lseek(file, 0, SEEK_END), PROT_READ, MAP_PRIVATE, file, 0);
  if (calls < 0 || code == MAP_FAILED) abort();
  close(file);
  dl_iterate_phdr(make_writable, NULL);
  sigaction(SIGTRAP, &(struct sigaction){.sa_sigaction = on_breakpoint, .sa_flags = SA_SIGINFO}, NULL);
}
