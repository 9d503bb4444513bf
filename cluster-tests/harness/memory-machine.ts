/** A memory cgroup that daemons take for their whole machine, with cgroup v1 or v2. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, readdirSync } from 'node:fs'
import { rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../scripts/daemon-process.ts'

const IS_V2 = existsSync('/sys/fs/cgroup/cgroup.controllers')
const ROOT = IS_V2 ? '/sys/fs/cgroup' : '/sys/fs/cgroup/memory'
const LIMIT_FILE = IS_V2 ? 'memory.max' : 'memory.limit_in_bytes'
const SWAP_FILE = IS_V2 ? 'memory.swap.max' : 'memory.memsw.limit_in_bytes'

/** Holds namespaces in which the cgroup $0 is the root. Version 2 needs that root to be empty. */
const HOLD = `echo $$ >"$0/cgroup.procs"
  exec unshare --cgroup --mount sh -ec 'mount --bind "$0" ${ROOT}
    echo $$ >${ROOT}/system/cgroup.procs; echo ready; exec cat' "$0"`

export interface MemoryMachine extends AsyncDisposable {
  /** The prefix for a command that runs on the machine. */
  readonly wrapper: readonly string[]
  /** Returns the limit of the containers' parent cgroup. */
  containerLimit(): number
}

export async function startMemoryMachine(bytes: number): Promise<MemoryMachine> {
  if (IS_V2) writeFileSync(join(ROOT, 'cgroup.subtree_control'), '+memory')
  const cgroup = mkdtempSync(join(ROOT, 'skein-test-'))
  mkdirSync(join(cgroup, 'system'))
  writeFileSync(join(cgroup, LIMIT_FILE), String(bytes))
  if (existsSync(join(cgroup, SWAP_FILE)))
    writeFileSync(join(cgroup, SWAP_FILE), String(IS_V2 ? 0 : bytes))
  const holder = spawn('sh', ['-ec', HOLD, cgroup], { stdio: ['pipe', 'pipe', 'inherit'] })
  await once(holder.stdout, 'readable')
  const enter = `echo $$ >"$0/system/cgroup.procs"; exec nsenter -t ${holder.pid} -C -m "$@"`
  return {
    wrapper: ['sh', '-ec', enter, cgroup],
    containerLimit: () => Number(readFileSync(join(cgroup, 'skein', LIMIT_FILE), 'utf8')),
    async [Symbol.asyncDispose]() {
      holder.kill()
      await until('the cgroups to be empty', () => Promise.resolve(removeCgroup(cgroup)))
    },
  }
}

function removeCgroup(path: string): true {
  for (const entry of readdirSync(path, { withFileTypes: true })) {
    if (entry.isDirectory()) removeCgroup(join(path, entry.name))
  }
  rmdirSync(path)
  return true
}
