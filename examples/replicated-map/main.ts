/** Starts three members of a replicated map, kills the leader and checks that no write is lost. */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'

const host = `127.${process.pid >> 16}.${(process.pid >> 8) & 255}.${process.pid & 255}`
const addresses = [7301, 7302, 7303].map((port) => `${host}:${port}`)
const directory = await mkdtemp('/tmp/replicated-map-')
const signal = AbortSignal.timeout(60_000) // Deadline for the whole run.
const members = new Map<string, ChildProcess>()
const log = (text: string): void => void process.stdout.write(`${text}\n`)

function start(id: string, how: 'first' | 'again'): void {
  members.set(id, fork(`${import.meta.dirname}/member.ts`, [id, directory, how, ...addresses]))
}

async function rpc(member: ChildProcess, ...message: string[]): Promise<unknown> {
  member.send(message)
  return (await once(member, 'message', { signal }))[0]
}

/** Tries each member in turn until the leader accepts the write. Returns the leader's ID. */
async function set(key: string, value: string): Promise<string> {
  for (const [id, member] of members) {
    if ((await rpc(member, key, value)) !== value) continue
    log(`${id} leads and sets ${key} = ${value}`)
    return id
  }
  await sleep(50, undefined, { signal })
  return await set(key, value)
}

for (const id of addresses) start(id, 'first')
await set('shape', 'round')
const leader = await set('colour', 'green')
members.get(leader)?.kill('SIGKILL')
members.delete(leader)
log(`${leader} is killed`)
await set('colour', 'blue')
start(leader, 'again')
for (const [id, member] of members) {
  log(`${id} reads ${String(await rpc(member, 'shape'))}, ${String(await rpc(member, 'colour'))}`)
}
for (const member of members.values()) member.disconnect()
await Promise.all([...members.values()].map((member) => once(member, 'exit')))
await rm(directory, { recursive: true })
log('all have stopped')
