# The commands for people; docs/testing.md explains them. All output is in target/, which `make clean` deletes.

export PATH := $(HOME)/.cargo/bin:$(PATH):/usr/sbin:/sbin
TIER ?=
BENCH ?=
MINUTES ?= 60
KILLS ?= 200
# Not from the environment, where kernel builds have another one.
ARCH =

.PHONY: all check lints fix demo test faults soak mutants bench layout package apt-repository clean

# With --examples the libraries get the features that they have in the tests, so neither builds them again for the other.
all:
	cargo build --workspace --bins --examples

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

# A home of three radiators on this machine; ARGS=--keep leaves the recovered one and two friends running.
demo:
	scripts/setup
	$(MAKE) all
	target/debug/thermidor demo $(ARGS)

# All tests; TIER=unit runs one tier.
test:
	scripts/test $(TIER)

# Real radiators are cut off, frozen, killed and filled up, and up to three at a time under mail load (SEED=n draws
# other faults).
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

# Measures, beside other programs in the same run; BENCH=consensus runs one group.
bench:
	scripts/setup etcd:etcd-server etcdctl:etcd-client /usr/bin/time:time glusterd:glusterfs-server fio:fio haproxy:haproxy
	scripts/setup --only pg_createcluster:postgresql socat:socat
	scripts/release
	target/release/thermidor-bench $(BENCH)

# Records which functions a radiator calls, for scripts/release. Run it when `idle_rss` has grown.
layout:
	scripts/setup patchelf:patchelf
	scripts/release
	packaging/layout/record.py

# A Debian package, in target/package/, for this architecture or ARCH=arm64; PROFILE=dev builds faster.
package:
	scripts/package $(ARCH)

# A signed apt repository of the packages in target/package/, in target/apt/; KEY=ID signs with your own GPG key.
apt-repository:
	scripts/setup --only reprepro:reprepro gpg:gpg
	scripts/apt-repository

clean:
	-target/debug/thermidor lab-sweep
	cargo clean
