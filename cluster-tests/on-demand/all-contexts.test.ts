/** `skein status --all-contexts` with ten swarms of real daemons, each behind a real sshd. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import type { SwarmSummary } from '../../src/client/swarm-summary.ts'
import { Visitor } from '../../src/features/dashboard/server/testing/visitor.ts'
import { earlierRelease } from '../harness/releases.ts'
import { Laptop } from '../harness/ssh-hosts.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const test = testRequiring('root', 'mounts', 'namespaces', 'sshd').serial

/** Returns the command lines of the `ssh` processes that mention a directory. */
function sshProcesses(directory: string): string[] {
  const lines = globSync('/proc/[0-9]*/cmdline').map((path) => {
    try {
      return readFileSync(path, 'utf8')
    } catch {
      // The process has ended.
      return ''
    }
  })
  return lines.filter((line) => /^(?:\S*\/)?ssh[\0:]/.test(line) && line.includes(directory))
}

/** Each context is given as its name and the names of its hosts. */
function saveContexts(laptop: Laptop, entries: readonly (readonly string[])[]): void {
  const contexts = entries.map(([name = '', ...names]) => {
    const [host, ...fallbacks] = names.map((each) => `ssh://root@${each}`)
    return [name, { host, fallbacks, description: '' }] as const
  })
  laptop.save('contexts.json', { contexts: Object.fromEntries(contexts) })
}

async function deployShop(swarm: TestSwarm, index: number, tag: string): Promise<void> {
  const daemon = swarm.node(index)
  const file = join(swarm.directory, `stack-${index}.yml`)
  writeFileSync(file, JSON.stringify({ services: { till: { image: `till:${tag}` } } }))
  await swarm.loadImage(daemon)
  await skeinOk(daemon, 'tag', IMAGE, `till:${tag}`)
  await skeinOk(daemon, 'stack', 'deploy', '--compose-file', file, 'shop')
}

test('ten swarms are listed, although one refuses and one is silent', async (t) => {
  const program = earlierRelease('0.4.0')
  if ('need' in program) throw new Error(program.reason)
  await using swarm = new TestSwarm(10, 155, [{}, {}, {}, {}, { program }])
  await swarm.start()
  await Promise.all(swarm.daemons.map((daemon) => skeinOk(daemon, 'swarm', 'init')))
  await Promise.all([0, 1, 2, 4].map((index) => deployShop(swarm, index, index ? '1.4' : '1.5')))
  const stuck = ['--detach', '--constraint-add', 'node.labels.till==true', 'shop_till']
  await skeinOk(swarm.node(2), 'service', 'update', ...stuck)
  await skeinOk(swarm.node(3), 'swarm', 'update', '--autolock')
  await swarm.node(3).restart()
  await using laptop = new Laptop(swarm)
  await laptop.start()
  await laptop.host(8).stop()
  using silent = await laptop.host(9).fallSilent()
  saveContexts(
    laptop,
    swarm.daemons.map((_, index) => [`site-${index + 1}`, `n${index + 1}`]),
  )

  const env = { ...laptop.env, TMPDIR: swarm.directory }
  const startMs = performance.now()
  const { code, stdout, stderr } = await run(SKEIN, ['status', '--all-contexts', '--check'], {
    env,
  })
  t.log(`${stdout}took ${Math.round(performance.now() - startMs)} ms`)
  t.deepEqual([code, stderr], [1, ''])
  t.regex(stdout, /^site-1 +healthy +\S+ +shop \(1\.5\)$/m)
  t.regex(stdout, /^site-3 +degraded +\S+ +shop \(1\.4\) +shop_till .*no suitable node/m)
  t.regex(stdout, /^site-4 +locked +\S+ +unknown +n4 .* must be unlocked$/m)
  t.regex(stdout, /^site-5 +healthy +0\.4\.0 +shop \(1\.4\)$/m)
  t.regex(stdout, /^site-9 +unreachable .* Connection refused \(ssh:\/\/root@n9\)$/m)
  t.regex(stdout, /^site-10 +unreachable .* timed out /m)
  t.is(stdout.match(/ healthy /g)?.length, 6)
  t.is(silent.connections.length, 1)
  await until('ssh to end', () => Promise.resolve(sshProcesses(swarm.directory).length === 0))
})

test('no login prompts or outlives the command, whatever its hosts do', async (t) => {
  await using swarm = new TestSwarm(5, 155)
  await Promise.all([0, 1, 2].map((index) => swarm.node(index).start()))
  await skeinOk(swarm.node(0), 'swarm', 'init')
  await swarm.join(swarm.node(1), 'worker')
  await using laptop = new Laptop(swarm)
  await laptop.start()
  using silent = await laptop.host(3).fallSilent()
  using _alsoSilent = await laptop.host(4).fallSilent()
  const file = (name: string): string => join(laptop.directory, name)
  writeFileSync(file('config'), readFileSync(file('config'), 'utf8').replace('BatchMode yes', ''))
  appendFileSync(
    file('config'),
    'Host stranger\n  HostName 127.155.0.1\n  HostKeyAlias stranger\n' +
      ['n1', 'n4', 'stranger']
        .map((jump) => `Host via-${jump}\n  HostName 127.155.0.1\n  ProxyJump ${jump}\n`)
        .join(''),
  )
  writeFileSync(file('askpass'), `#!/bin/sh\ntouch ${file('asked')}\n`, { mode: 0o755 })
  const asking = { SSH_ASKPASS: file('askpass'), SSH_ASKPASS_REQUIRE: 'force' }
  const env = { ...laptop.env, ...asking, TMPDIR: swarm.directory }
  const untilSshEnds = (): Promise<unknown> =>
    until('ssh to end', () => Promise.resolve(sshProcesses(swarm.directory).length === 0))
  saveContexts(laptop, [
    ['all-silent', 'n4', 'n5', 'via-n4'],
    ['jump', 'via-n1'],
    ['last-answers', 'n4', 'n5', 'n1'],
    ['outside', 'n3'],
    ['unknown-jump', 'via-stranger'],
    ['unknown-key', 'stranger'],
    ['worker', 'n2'],
  ])

  const { code, stdout, stderr } = await run(SKEIN, ['status', '--all-contexts', '--json'], { env })
  const lines = stdout.trim().split('\n')
  const summaries = lines.map((line) => JSON.parse(line) as SwarmSummary)
  t.log(summaries.map(({ Context, Problem }) => `${Context}: ${Problem}`).join('\n'))
  t.deepEqual([code, stderr], [0, ''])
  t.like(summaries, [
    { Health: 'unreachable' },
    { Health: 'healthy' },
    { Health: 'healthy', Host: 'ssh://root@n1' },
    { Health: 'no swarm', Stacks: null },
    { Health: 'unreachable' },
    { Health: 'unreachable', Problem: 'Host key verification failed. (ssh://root@stranger)' },
    { Health: 'healthy', Stacks: null },
  ])
  t.false(existsSync(file('asked')))
  await untilSshEnds()

  const ui = spawn(SKEIN, ['ui'], { env: { ...process.env, ...env } })
  t.teardown(() => void ui.kill('SIGKILL'))
  const visitor = await Visitor.signedIn(String(await once(ui.stdout, 'data')))
  t.regex((await visitor.get('/swarms')).text, /"Context":"jump","Host":"[^"]*","Health":"healthy"/)
  t.like((await visitor.get('/contexts/last-answers/api/info')).json, { Name: 'n1' })
  ui.kill('SIGTERM')
  t.is((await once(ui, 'exit'))[0], 0)
  await untilSshEnds()

  saveContexts(laptop, [['silent', 'via-n4']])
  const connections = silent.connections.length
  const child = spawn(SKEIN, ['status', '--all-contexts'], { env: { ...process.env, ...env } })
  await until('a connection', () => Promise.resolve(silent.connections.length > connections))
  t.is(sshProcesses(swarm.directory).length, 2)
  child.kill('SIGINT')
  t.is((await once(child, 'exit'))[0], 130)
  await untilSshEnds()
})
