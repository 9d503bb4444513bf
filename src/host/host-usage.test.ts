import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir, totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { HostUsage } from './host-usage.ts'

function machine(t: ExecutionContext, files: Record<string, string>) {
  const root = mkdtempSync(join(tmpdir(), 'skein-host-usage-'))
  t.teardown(() => rmSync(root, { recursive: true }))
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), content)
  }
  return new HostUsage(root)
}

const DEVICES = `Inter-|   Receive                    |  Transmit
 face |bytes packets errs drop fifo frame compressed multicast|bytes packets errs drop fifo colls carrier compressed
    lo: 900 9 0 0 0 0 0 0 900 9 0 0 0 0 0 0
  eth0:12345678901 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0
 veth1: 70 1 0 0 0 0 0 0 80 1 0 0 0 0 0 0
`

test('only physical interfaces and whole physical disks are counted', (t) => {
  const host = machine(t, {
    'proc/net/dev': DEVICES,
    'sys/devices/virtual/net/veth1': '',
    'proc/diskstats': [
      ' 179       0 mmcblk0 10 0 4 0 20 0 8 0 0 1500 0',
      ' 179       1 mmcblk0p1 10 0 4 0 20 0 8 0 0 1500 0',
      '   7       0 loop0 1 0 1 0 1 0 1 0 0 1 0',
    ].join('\n'),
    'sys/block/mmcblk0': '',
    'sys/block/loop0': '',
    'sys/devices/virtual/block/loop0': '',
  })
  t.deepEqual(host.interfaces(), [
    {
      name: 'eth0',
      received: { bytes: 12_345_678_901, packets: 2, errors: 3, dropped: 4 },
      sent: { bytes: 5, packets: 6, errors: 7, dropped: 8 },
    },
  ])
  t.deepEqual(host.disks(), [
    {
      name: 'mmcblk0',
      reads: 10,
      readBytes: 2048,
      writes: 20,
      writtenBytes: 4096,
      busySeconds: 1.5,
    },
  ])
})

test('without a physical interface, the one with the default route is counted', (t) => {
  const host = machine(t, {
    'proc/net/dev': DEVICES,
    'proc/net/route':
      'Iface\tDestination\tGateway\nveth1\t0000000A\t00000000\t1\neth0\t00000000\t0100000A\t3\n',
    'sys/devices/virtual/net/veth1': '',
    'sys/devices/virtual/net/eth0': '',
  })
  t.deepEqual(
    host.interfaces().map(({ name }) => name),
    ['eth0'],
  )
})

test('processors keep their numbers when one is offline, and hidden files read as empty', (t) => {
  const host = machine(t, {
    'proc/stat': 'cpu  9 9 9 9\ncpu0 150 0 0 0 0 0 0 0\ncpu2 0 0 250 0 0 0 0 50\n',
  })
  const seconds = [...host.processors()].map(([cpu, { user, system, steal }]) => [
    cpu,
    user,
    system,
    steal,
  ])
  t.deepEqual(seconds, [
    ['0', 1.5, 0, 0],
    ['2', 0, 2.5, 0.5],
  ])
  t.deepEqual([host.memory().size, host.interfaces(), host.disks()], [0, [], []])
})

test("this machine's memory is read in bytes", (t) => {
  t.is(new HostUsage().memory().get('MemTotal'), totalmem())
})
