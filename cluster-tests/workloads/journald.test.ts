/** Tests the log driver `journald` against a real systemd-journald. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { PrivateJournal, type JournalEntry } from '../harness/journal.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { wasmImageArchive } from '../harness/wasm.ts'

const missing =
  firstMissing('root', 'mounts', 'busybox', 'conmon', 'journald') ??
  (await findMissingContainerSupport())

const STACK = `services:
  web:
    image: ${IMAGE}
    command: [sh, -c, 'i=0; while :; do i=$$((i+1)); echo $$i; sleep 0.1; done']
    stop_signal: SIGKILL
    logging:
      driver: journald
      options: {tag: 'café $$x/{{index .ContainerLabels "com.docker.swarm.service.name"}}'}
`

function untilLogged(journal: PrivateJournal, match: string, count = 1): Promise<JournalEntry[]> {
  return until(`${count} entries with ${match}`, async () => {
    const entries = await journal.entries(match)
    return entries.length >= count && entries
  })
}

testUnless(missing).serial('output reaches the journal, even without the daemon', async (t) => {
  await using journal = await PrivateJournal.create()
  await using swarm = new TestSwarm(1, 161, [{ wrapper: journal.wrapper }])
  const node = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const run = (name: string, ...options: string[]) => {
    const flags = ['--name', name, '--network=none', '--log-driver=journald', ...options]
    return skein(node, 'run', ...flags, IMAGE, 'sh', '-c', 'echo out; echo err >&2')
  }
  const status = async (): Promise<string> => (await skein(node, 'status')).stdout

  const notSent = /not sent to the journal, because journald is not running/
  const file = join(swarm.directory, 'stack.yml')
  writeFileSync(file, STACK)
  const deployed = await skein(node, 'stack', 'deploy', '--detach', '-c', file, 'shop')
  t.regex(deployed.stdout + deployed.stderr, notSent)
  t.regex((await run('early')).stderr, notSent)
  const [task] = await swarm.untilRunning(node, 1)
  t.regex(await status(), /not sent to the journal.*affects shop_web/)

  await journal.start()
  const tag = 'café $x/shop_web'
  const match = `CONTAINER_NAME=shop_web.1.${task?.ID}`
  t.like((await untilLogged(journal, match))[0], {
    CONTAINER_ID: task?.ID.slice(0, 12),
    CONTAINER_ID_FULL: task?.ID,
    CONTAINER_TAG: tag,
    SYSLOG_IDENTIFIER: tag,
  })
  t.notRegex(await status(), notSent)

  const solo = await run('solo', '--log-opt=tag={{.Wrong}}')
  t.like(solo, { code: 0, stdout: 'out\n' })
  t.regex(solo.stderr, /log option tag: .*Wrong/)
  const entries = await untilLogged(journal, 'CONTAINER_NAME=solo', 2)
  const lines = entries.map(({ PRIORITY, MESSAGE }) => `${PRIORITY} ${MESSAGE?.trimEnd()}`)
  t.deepEqual(lines.toSorted(), ['3 err', '6 out'])
  const id = await skeinOk(node, 'inspect', '--format={{.Id}}', 'solo')
  t.like(entries[0], { CONTAINER_ID_FULL: id, CONTAINER_TAG: id.slice(0, 12) })
  t.is(await skeinOk(node, 'logs', 'solo'), 'out')

  await node.kill('SIGKILL')
  await journal.stop()
  await journal.start()
  await untilLogged(journal, match, (await journal.entries(match)).length + 3)
  await node.start()
  const kept = await until('the log', () => skeinOk(node, 'service', 'logs', '--raw', 'shop_web'))
  t.true(kept.split('\n').every((line, index) => line === String(index + 1)))
})

testUnless(missing ?? firstMissing('containerd', 'runsc')).serial(
  'every runtime forwards to the journal (long)',
  async (t) => {
    await using journal = await PrivateJournal.create()
    await using containerd = await PrivateContainerd.start(journal.wrapper)
    await journal.start()
    const flags = ['--containerd', containerd.address, '--add-runtime', `gvisor=${RUNSC}`]
    const program = { command: [SKEIN], flags }
    await using swarm = new TestSwarm(1, 161, [{ wrapper: journal.wrapper, program }])
    const node = swarm.node(0)
    await swarm.start()
    await swarm.loadImage()
    const archive = join(swarm.directory, 'module.tar')
    writeFileSync(archive, wasmImageArchive('module:1'))
    await skeinOk(node, 'image', 'load', '--input', archive)
    for (const name of ['gvisor', 'wasm', 'containerd']) {
      const command = name === 'wasm' ? ['module:1'] : [IMAGE, 'echo', 'up']
      const options = `--detach --network=none --log-driver=journald --name=${name} --runtime=${name}`
      await skeinOk(node, 'run', ...options.split(' '), ...command)
      const [entry] = await untilLogged(journal, `CONTAINER_NAME=${name}`)
      t.regex(entry?.['MESSAGE'] ?? '', /up/)
      t.regex(await skeinOk(node, 'logs', name), /up/)
    }
  },
)
