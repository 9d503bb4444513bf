/** Tests in this machine's kernel that a task that ends leaves no address behind. */
import { writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { NetlinkSocket } from '../netlink/socket.ts'
import { loadedNative } from '../netlink/testing/sandbox.ts'
import { kernelTest, sharedTopology } from '../nftables/testing/kernel-fixture.ts'
import { findLink } from './devices.ts'
import { TaskLinks } from './task-links.ts'

const TASK = 'abcdefghijklmnopqrstuvwxy'
const topology = sharedTopology()

kernelTest("a task's devices are deleted even if its namespace is still in use", async (t) => {
  const { netns: host, run } = topology()
  run('ip link add br0 type bridge')
  await using links = await TaskLinks.open(loadedNative(), {
    netns: host,
    directory: dirname(host),
  })
  // A crash can leave a mount point without a namespace.
  await writeFile(links.namespacePath(TASK), '')
  const extras = [{ kind: 'macvlan', parent: 'client', cidr: '10.9.0.99/24' }] as const
  const netns = await links.attach(TASK, {
    cidr: '10.40.0.2/24',
    gateway: '10.40.0.1',
    bridge: 'br0',
    extras,
  })
  await using inside = await NetlinkSocket.open(loadedNative(), { protocol: 'route', netns })
  t.truthy(await findLink(inside, 'eth1'))
  await links.detach(TASK)
  for (const name of ['eth0', 'eth1']) t.is(await findLink(inside, name), undefined)
})
