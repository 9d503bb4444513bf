// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The eBPF programs behind `skein trace`. They report the execs, connects and OOM kills of the
// processes in watched cgroups. After a change, run `npm run build:bpf`.
//
// A task's cgroup is matched by its name, which is the task ID. The name is known before the cgroup
// exists, so a task's first program is not missed, and it is the same in cgroup v1 and v2.
//
// The kernel structures below list only the fields that are read. libbpf finds their offsets in the
// running kernel's BTF, so one object works on every 64-bit little-endian kernel.
#include <linux/bpf.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>

// Only programs with a GPL-compatible licence may read kernel memory.
char LICENSE[] SEC("license") = "Dual MIT/GPL";

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)
struct kernfs_node {
  const char *name;
};
struct cgroup_subsys_state {
  struct cgroup *cgroup;
  struct cgroup_subsys_state *parent;
};
struct cgroup {
  struct cgroup_subsys_state self;
  struct kernfs_node *kn;
};
struct css_set {
  struct cgroup_subsys_state *subsys[1];
  struct cgroup *dfl_cgrp;
};
struct mm_struct {
  unsigned long arg_start, arg_end;
};
typedef struct {
  __u32 val;
} kuid_t;
struct cred {
  kuid_t uid;
};
struct task_struct {
  int pid, tgid;
  char comm[16];
  struct task_struct *real_parent, *group_leader;
  const struct cred *real_cred;
  struct mm_struct *mm;
  struct css_set *cgroups;
};
struct linux_binprm {
  const char *filename;
};
#pragma clang attribute pop
enum cgroup_subsys_id { pids_cgrp_id };

#define SIGKILL 9
// The `info` of a signal that the kernel itself sends.
#define SEND_SIG_PRIV 1
// The return value with which a cgroup program lets the call proceed.
#define ALLOW 1
// How many levels of cgroups are searched, since a privileged task may create its own.
#define DEPTH_MAX 8

// The records, which `src/features/trace/kernel-records.ts` decodes.
enum kind { EXEC = 1, CONNECT = 2, OOM = 3 };

struct task_id {
  char text[40];
};
struct header {
  __u64 monotonic_ns;
  __u32 kind, slot, pid, parent_pid, uid, unused;
  struct task_id task;
  char command[16];
};
struct exec_record {
  struct header header;
  // The full size of the arguments, which may exceed the space for them.
  __u32 args_size;
  char path[256];
  char args[2048];
};
struct connect_record {
  struct header header;
  __u8 protocol, ip_version;
  // The port and address are in network byte order.
  __u16 port;
  __u32 address[4];
};

// Maps the ID of each traced task to its slot.
struct {
  __uint(type, BPF_MAP_TYPE_HASH);
  __uint(max_entries, 1024);
  __type(key, struct task_id);
  __type(value, __u32);
} tasks SEC(".maps");

struct {
  __uint(type, BPF_MAP_TYPE_RINGBUF);
  __uint(max_entries, 1 << 20);
} records SEC(".maps");

// The number of records that did not fit in `records`.
struct {
  __uint(type, BPF_MAP_TYPE_ARRAY);
  __uint(max_entries, 1);
  __type(key, __u32);
  __type(value, __u64);
} lost SEC(".maps");

// The process that the kernel last sent SIGKILL to from this CPU.
struct {
  __uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
  __uint(max_entries, 1);
  __type(key, __u32);
  __type(value, __u64);
} last_killed SEC(".maps");

static __always_inline void *only_value(void *map) {
  __u32 index = 0;
  return bpf_map_lookup_elem(map, &index);
}

// Searches a cgroup and its ancestors for a traced task. Returns its slot and fills in `id`.
static __always_inline __u32 *find_in_ancestors(struct cgroup *cgroup, struct task_id *id) {
  for (int depth = 0; depth < DEPTH_MAX && cgroup; depth++) {
    __builtin_memset(id, 0, sizeof(*id));
    bpf_probe_read_kernel_str(id->text, sizeof(id->text), BPF_CORE_READ(cgroup, kn, name));
    __u32 *slot = bpf_map_lookup_elem(&tasks, id);
    if (slot) return slot;
    struct cgroup_subsys_state *parent = BPF_CORE_READ(cgroup, self.parent);
    cgroup = parent ? BPF_CORE_READ(parent, cgroup) : 0;
  }
  return 0;
}

// Searches the cgroup v2 tree, and then the hierarchy of the v1 pids controller.
static __always_inline __u32 *find_task(struct task_struct *process, struct task_id *id) {
  struct css_set *cgroups = BPF_CORE_READ(process, cgroups);
  __u32 *slot = find_in_ancestors(BPF_CORE_READ(cgroups, dfl_cgrp), id);
  if (slot || !bpf_core_enum_value_exists(enum cgroup_subsys_id, pids_cgrp_id)) return slot;
  struct cgroup_subsys_state **states = __builtin_preserve_access_index(&cgroups->subsys[0]);
  struct cgroup_subsys_state *pids = 0;
  states += bpf_core_enum_value(enum cgroup_subsys_id, pids_cgrp_id);
  bpf_probe_read_kernel(&pids, sizeof(pids), states);
  return find_in_ancestors(BPF_CORE_READ(pids, cgroup), id);
}

// Reserves a record and fills in its header. Returns null if the process is not traced or the
// buffer is full.
static __always_inline void *begin_record(struct task_struct *process, enum kind kind, __u64 size) {
  struct task_id id __attribute__((aligned(8)));
  __u32 *slot = find_task(process, &id);
  if (!slot) return 0;
  struct header *header = bpf_ringbuf_reserve(&records, size, 0);
  if (!header) {
    __u64 *count = only_value(&lost);
    if (count) __sync_fetch_and_add(count, 1);
    return 0;
  }
  header->monotonic_ns = bpf_ktime_get_ns();
  header->kind = kind;
  header->slot = *slot;
  header->pid = BPF_CORE_READ(process, tgid);
  header->parent_pid = BPF_CORE_READ(process, real_parent, tgid);
  header->uid = BPF_CORE_READ(process, real_cred, uid.val);
  header->task = id;
  BPF_CORE_READ_STR_INTO(&header->command, process, group_leader, comm);
  return header;
}

// The daemon polls the buffer, so it does not have to be woken up.
static __always_inline void submit(void *record) { bpf_ringbuf_submit(record, BPF_RB_NO_WAKEUP); }

SEC("raw_tp/sched_process_exec")
int sched_process_exec(struct bpf_raw_tracepoint_args *context) {
  struct task_struct *process = (void *)context->args[0];
  struct linux_binprm *program = (void *)context->args[2];
  struct exec_record *record = begin_record(process, EXEC, sizeof(*record));
  if (!record) return 0;
  bpf_probe_read_kernel_str(record->path, sizeof(record->path), BPF_CORE_READ(program, filename));
  __u64 start = BPF_CORE_READ(process, mm, arg_start);
  __u64 size = BPF_CORE_READ(process, mm, arg_end) - start;
  record->args_size = size;
  if (size > sizeof(record->args)) size = sizeof(record->args);
  if (bpf_probe_read_user(record->args, size, (void *)start) < 0) record->args_size = 0;
  submit(record);
  return 0;
}

static __always_inline struct connect_record *begin_connect(struct bpf_sock_addr *context) {
  struct connect_record *record =
      begin_record((void *)bpf_get_current_task(), CONNECT, sizeof(*record));
  if (!record) return 0;
  record->protocol = context->protocol;
  record->port = context->user_port;
  return record;
}

SEC("cgroup/connect4")
int connect4(struct bpf_sock_addr *context) {
  struct connect_record *record = begin_connect(context);
  if (!record) return ALLOW;
  record->ip_version = 4;
  record->address[0] = context->user_ip4;
  submit(record);
  return ALLOW;
}

SEC("cgroup/connect6")
int connect6(struct bpf_sock_addr *context) {
  struct connect_record *record = begin_connect(context);
  if (!record) return ALLOW;
  record->ip_version = 6;
  record->address[0] = context->user_ip6[0];
  record->address[1] = context->user_ip6[1];
  record->address[2] = context->user_ip6[2];
  record->address[3] = context->user_ip6[3];
  submit(record);
  return ALLOW;
}

// An OOM kill takes two tracepoints. `mark_victim` runs in the process that asked for memory, and
// older kernels pass it only the victim's PID. It also fires for a process that was exiting anyway.
// A real kill sends SIGKILL just before, under the same spinlock and therefore on the same CPU
// (`__oom_kill_process` in mm/oom_kill.c).
SEC("raw_tp/signal_generate")
int signal_generate(struct bpf_raw_tracepoint_args *context) {
  if ((int)context->args[0] != SIGKILL || context->args[1] != SEND_SIG_PRIV) return 0;
  __u64 *killed = only_value(&last_killed);
  if (killed) *killed = context->args[2];
  return 0;
}

SEC("raw_tp/mark_victim")
int mark_victim(struct bpf_raw_tracepoint_args *context) {
  __u64 *killed = only_value(&last_killed);
  if (!killed || !*killed) return 0;
  struct task_struct *victim = (void *)*killed;
  __u64 marked = context->args[0];
  *killed = 0;
  if (marked != (__u64)victim && marked != BPF_CORE_READ(victim, pid)) return 0;
  struct header *record = begin_record(victim, OOM, sizeof(*record));
  if (record) submit(record);
  return 0;
}
