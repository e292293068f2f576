# The commands for people; CONTRIBUTING.md explains them. All output is in target/, which `make clean` deletes.

export PATH := $(HOME)/.cargo/bin:$(PATH):/usr/sbin:/sbin
# Under sudo, the Rust of the person who has called it serves if root has none.
ifneq ($(SUDO_USER),)
CALLER := $(shell getent passwd $(SUDO_USER) | cut -d: -f6)
ifeq ($(wildcard $(HOME)/.rustup/toolchains/* $(CALLER)/.rustup),$(CALLER)/.rustup)
export PATH := $(CALLER)/.cargo/bin:$(PATH)
export RUSTUP_HOME ?= $(CALLER)/.rustup
endif
endif
TIER ?=
BENCH ?=
MINUTES ?= 60
KILLS ?= 200
# Not from the environment, where kernel builds have another one.
ARCH =
NEXTEST = "$$(scripts/program cargo-nextest)" nextest run -p thermidor-libraries --status-level fail

.PHONY: all check lints fix demo test test-all release-check t faults soak mutants bench package apt-repository dist clean

# tests/libraries says why it is selected too.
all:
	cargo build -p thermidor -p thermidor-lab -p thermidor-libraries

# Changes nothing.
check:
	scripts/check

# Only clippy, on all Rust.
lints:
	scripts/check lints

# Changes files.
fix:
	cargo fmt
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# A home of three radiators on this machine. ARGS=--keep leaves a home running and prints links to its web page;
# ARGS="--keep --skip-story" starts only that home.
demo:
	@scripts/setup --demo
	scripts/with-images "mail jobs" $(MAKE) all
	scripts/with-locked-program target/debug/thermidor demo $(ARGS)

# What to run before each commit; TIER=long runs one tier instead.
test:
	scripts/test $(TIER)

# That, and all other tests but the longest. `make test test-all` runs no test twice.
test-all: test
	scripts/test rest

# Whether this commit can be released: every tier, for many hours. ONLY="faults long-3" runs these parts, ONLY=table none.
release-check:
	scripts/release-check $(ONLY)

# The short loop: the tests of one crate, as CRATE=mail, or those with real radiators, as CRATE=homes FILTER=partitions.
t:
ifeq ($(CRATE),homes)
	$(MAKE) all
	$(NEXTEST) -p thermidor-tests -E 'test(/^(homes|long)::/)' $(FILTER)
else
	$(NEXTEST) -p thermidor$(if $(filter-out supervisor,$(CRATE)),-$(subst _,-,$(CRATE))) $(FILTER)
endif

# Real radiators are cut off, frozen, killed and filled up under mail load (SEED=n draws other faults).
faults:
	scripts/test faults

# The longest tests, for MINUTES: first KILLS faults under mail load (SEED=n repeats the same ones), then the
# simulator with new seeds.
soak:
	scripts/soak $(MINUTES) $(KILLS)

# Switches off one safety at a time; a test must fail each time.
mutants:
	scripts/setup
	scripts/mutants

# BENCH=main has fewer rounds and smaller sizes, so that it ends within half an hour on two cores.
ifeq ($(BENCH),main)
override BENCH := takeover volumes mail household_backups footprint
export THERMIDOR_BENCH_ROUNDS ?= 3
export THERMIDOR_BENCH_RUNS ?= 6
export THERMIDOR_BENCH_PERCENT ?= 25
export THERMIDOR_BENCH_STORM_S ?= 30
export THERMIDOR_BENCH_VOLUMES ?= volume_fsync,volume_fsync32,volume_append,volume_seq,volume_mail,volume_small,volume_takeover
export THERMIDOR_BENCH_MIB ?= 3000
export THERMIDOR_BENCH_HOUSEHOLD_BACKUPS ?= backup_photos_small
else ifeq ($(BENCH),household)
override BENCH := household_backups household_volumes household_commands
endif

# Measures, beside other programs in the same run; BENCH=main or BENCH=household runs several groups, and BENCH=consensus one.
bench:
	scripts/setup etcd:etcd-server etcdctl:etcd-client /usr/bin/time:time glusterd:glusterfs-server fio:fio haproxy:haproxy
	scripts/setup --only pg_createcluster:postgresql socat:socat ssh:openssh-client rclone:rclone rsync:rsync
	cargo build --release -p thermidor -p thermidor-lab -p thermidor-bench
	target/release/thermidor-bench $(BENCH)

# A Debian package, in target/package/, for this architecture or ARCH=arm64; PROFILE=dev builds faster.
package:
	scripts/package $(ARCH)

# A signed apt repository of the packages in target/package/, in target/apt/; KEY=ID signs with your own GPG key.
apt-repository:
	scripts/setup --only reprepro:reprepro gpg:gpg
	scripts/apt-repository

# What a release publishes, in target/dist/: both packages, their checksums, and the repository. It needs a machine with amd64.
dist:
	rm -rf target/dist
	PROFILE=release scripts/package amd64
	PROFILE=release scripts/package arm64
	$(MAKE) apt-repository
	mkdir target/dist
	cp -a target/package/*.deb target/apt target/dist/
	cd target/dist && sha256sum *.deb >SHA256SUMS

clean:
	-target/debug/thermidor lab-sweep
	cargo clean
