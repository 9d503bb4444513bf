/** Checks that a task waits while the only node with its signature is cut off. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { signaturesPath } from '../../src/image/archives/archive-images.ts'
import type { Digest } from '../../src/image/oci/digest.ts'
import { TestSigner } from '../../src/image/testing/cosign-signatures.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

testRequiring('namespaces')('a task that is never restarted waits for its signature', async (t) => {
  using hosts = new TestHosts('cosig', '10.232.0', 3)
  await using swarm = await HostSwarm.formed(hosts, 3, { managers: 1 })
  const [manager, worker, holder] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  await swarm.tolerateSlowStarts()
  const flags = ['--detach', '--restart-condition', 'none', '--constraint', 'node.labels.go==yes']
  await skeinOk(manager, 'service', 'create', ...flags, '--name', 'web', IMAGE)
  const spec = await skeinOk(manager, 'service', 'inspect', 'web')
  const digest = /sha256:\w{64}/.exec(spec)?.[0] as Digest

  hosts.setLink(2, 'down')
  const { directory } = swarm
  const signer = new TestSigner('ci')
  const [archive, policy] = [join(directory, 'signed.tar'), join(directory, 'policy.json')]
  await skeinOk(manager, 'image', 'save', '--output', archive, IMAGE)
  mkdirSync(join(directory, 'signatures'))
  writeFileSync(join(directory, signaturesPath(digest)), JSON.stringify([signer.bundle(digest)]))
  await run('tar', ['-C', directory, '-rf', archive, signaturesPath(digest)])
  t.regex(await skeinOk(holder, 'image', 'load', '--input', archive), /1 cosign signature/)
  const signatures = { 'cosign-keys': [signer.publicKey] }
  writeFileSync(policy, JSON.stringify({ admission: { signatures } }))
  await skeinOk(manager, 'policy', 'apply', policy)

  const id = await skeinOk(worker, 'info', '--format', '{{.Swarm.NodeID}}')
  await skeinOk(manager, 'node', 'update', '--label-add', 'go=yes', id)
  const waiting = await until('the task to report a problem', async () =>
    (await swarm.tasks(manager)).find(({ Status }) => Status.Err?.includes('signature')),
  )
  t.is(waiting.Status.State, 'preparing', waiting.Status.Err)

  await worker.kill('SIGKILL')
  await worker.start()
  hosts.setLink(2, 'up')
  t.like(await swarm.untilRunning(manager, 1, 90_000), [{ ID: waiting.ID }])
})
