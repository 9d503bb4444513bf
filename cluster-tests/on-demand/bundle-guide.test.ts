/**
 * Follows the guide to bundles as a reader would, at a site that has only a loopback interface. The
 * laptop's swarm is a daemon on the same host, which has the demo image in place of `busybox`.
 */
import { mkdirSync, statSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, run, skeinOk } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { LAPTOP, SITE, readGuide, saveFile } from '../guides/guide.ts'
import { TestHosts } from '../harness/hosts.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const test = testRequiring('root', 'namespaces', 'nftables', 'overlays', 'busybox', 'buildah')

const MACHINES = [LAPTOP, SITE]

test('a site without a network gets a stack, and an update of at most 2 %', async (t) => {
  using hosts = new TestHosts('stick', '198.51.100', MACHINES.length)
  for (const index of MACHINES.keys()) hosts.run(index, 'ip', 'link', 'delete', 'eth0')
  t.regex(hosts.run(1, 'ip', '-brief', 'link'), /^lo .*\n$/)
  const settings = MACHINES.map((name, index) => ({
    name,
    listenAddress: '0.0.0.0:2377',
    wrapper: TestHosts.inside(at(hosts.names, index)),
    program: { command: [SKEIN], flags: [] },
  }))
  await using swarm = new TestSwarm(MACHINES.length, 0, settings)
  const home = (machine: string): string => join(swarm.directory, 'home', machine)
  const stick = join(swarm.directory, 'stick')
  for (const directory of [stick, ...MACHINES.map(home)]) mkdirSync(directory, { recursive: true })
  for (const machine of MACHINES) symlinkSync(stick, join(home(machine), 'stick'))
  mkdirSync(join(swarm.directory, 'bin'))
  symlinkSync(SKEIN, join(swarm.directory, 'bin/skein'))
  await swarm.start()
  await skeinOk(swarm.node(0), 'swarm', 'init', '--advertise-addr', '127.0.0.1')
  await swarm.loadImage()
  await skeinOk(swarm.node(0), 'image', 'tag', IMAGE, 'busybox:1.37')

  const transcript: { line: string; output: string }[] = []
  for (const step of readGuide('bundles.md')) {
    if (step.type === 'file') {
      saveFile(home(LAPTOP), step)
      continue
    }
    const { machine, line } = step
    const daemon = swarm.node(MACHINES.indexOf(machine))
    const env = {
      no_proxy: '*',
      PATH: `${swarm.directory}/bin:${process.env['PATH'] ?? ''}`,
      SKEIN_HOST: `unix://${daemon.socket}`,
      XDG_CONFIG_HOME: home(machine),
    }
    const shell = [...(daemon.options.wrapper ?? []), 'bash', '-c', line]
    const { code, stdout, stderr } = await run('env', ['--chdir', home(machine), ...shell], { env })
    if (code !== 0) throw new Error(`${machine}: ${line}: exit ${code}\n${stdout}${stderr}`)
    if (line.includes('skein bundle')) t.log(`$ ${line}\n${stderr}${stdout}`)
    transcript.push({ line, output: stdout })
  }

  const outputs = (text: string): string[] =>
    transcript.filter(({ line }) => line.includes(text)).map(({ output }) => output)
  t.deepEqual(outputs('curl'), [
    'Hello from version 1\n',
    'Hello from version 2\nOpen from 8 to 6\n',
    'Hello from version 1\nOpen from 9 to 5\n',
    'Hello from version 2\n',
  ])
  t.regex(outputs('--dry-run').join(''), /exit code 10\n$/)
  t.regex(outputs('echo refused').join(''), /is older than version \d+.*\nrefused\n$/s)
  const [full = 0, update = 0] = [1, 2].map((n) => statSync(join(stick, `shop-${n}.skein`)).size)
  t.log(`full: ${full} bytes; update: ${update} bytes (${((100 * update) / full).toFixed(2)} %)`)
  t.true(update <= 0.02 * full)
})
