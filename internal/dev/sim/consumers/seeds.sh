#!/bin/bash
# Usage: seeds.sh TEST_BINARY COUNT LOG_DIRECTORY [TEST]
#
# Plays fresh seeds on one core, prints a line for each, and keeps the logs of those that fail. Each
# seed has its own process, so that a panic or a deadlock ends only that one.
set -u
binary=$1 count=$2 logs=$3 test=${4:-TestConsumers_PassJudgesWithFreshSeeds}
mkdir -p "$logs"

# Goroutines that take turns are faster on one thread, and Raft's fsync is free in memory.
export GOMAXPROCS=1
[ -w /dev/shm ] && export TMPDIR=/dev/shm

TIMEFORMAT='%1U+%1Ss of CPU'
failed=0
for ((i = 1; i <= count; i++)); do
	seed=$((RANDOM << 15 | RANDOM))
	log=$logs/$seed.log

	if cpu=$({ time TEST_SEED=$seed "$binary" -test.run "^$test\$" \
		-test.timeout 10m >"$log" 2>&1; } 2>&1); then
		rm "$log"
		echo "$i ok $seed $cpu"
	else
		failed=$((failed + 1))
		echo "$i FAIL $seed $cpu: $log"
	fi
done

echo "$failed of $count seeds have failed"
[ "$failed" -eq 0 ]
