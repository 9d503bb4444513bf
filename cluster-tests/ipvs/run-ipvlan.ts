/**
 * Guest program: two hosts on one switch, each with a task on an ipvlan over its uplink. It pings
 * one task from the other and prints the task's device. Not every kernel has ipvlan, but the
 * guest's does.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, writeSync } from 'node:fs'
import { loadNative } from '../../src/host/addon.ts'
import { TaskLinks } from '../../src/network/plane/task-links.ts'

const DIRECTORY = '/tmp/ipvlan-tasks'

const load = loadNative()
if (load.type === 'absent') throw new Error(load.reason)
const { native } = load

function run(command: string): string {
  return execFileSync('sh', ['-ec', command], { encoding: 'utf8' })
}

async function createHostWithTask(host: number): Promise<string> {
  run(`ip netns add h${host}
    ip link add p${host} up master sw type veth peer name eth0 netns h${host}
    ip -n h${host} link set eth0 up
    ip -n h${host} link add tb0 type bridge`)
  await using links = await TaskLinks.open(native, {
    netns: `/run/netns/h${host}`,
    directory: DIRECTORY,
  })
  const cidr = `192.168.72.${host}/24`
  return await links.attach(`task${host}`, {
    cidr: `10.0.${host}.2/24`,
    gateway: `10.0.${host}.1`,
    bridge: 'tb0',
    extras: [{ kind: 'ipvlan', parent: 'eth0', mode: 'l2', mtu: 1_300, cidr }],
  })
}

mkdirSync(DIRECTORY)
run('mkdir -p /run/netns; ip link add sw up type bridge')
const first = await createHostWithTask(1)
await createHostWithTask(2)
const inside = `nsenter --net=${first}`
const command = `${inside} busybox ping -c 3 -W 5 192.168.72.2; ${inside} ip -d link show eth1`
writeSync(1, run(command))
