/** Tests secrets and configs in real containers, created and updated with the docker CLI. */
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { until } from '../../scripts/daemon-process.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PASSWORD = 'correct-horse-battery-staple'
const TARGET = '/etc/new/app.conf'
const PROGRAM = `trap 'echo "reloaded $(cat ${TARGET})"' HUP; while :; do sleep 0.05; done`

/** Returns the host path of a file in the container of process `pid`. */
function hostPathOf(pid: number, path: string): string {
  return join(`/proc/${pid}/root`, path)
}

testRequiring('docker', 'root').serial(
  'containers keep their configs and secrets through updates, crashes and power cuts',
  async (t) => {
    // This test takes minutes on a busy machine.
    await using swarm = new TestSwarm(3, 99)
    await swarm.start()
    await swarm.form(1)
    await swarm.tolerateSlowStarts()
    await swarm.loadImage()
    const [first, second, third] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    const dockerOk = async (...args: readonly string[]): Promise<string> => {
      const { code, stdout, stderr } = await docker(first, ...args)
      t.is(code, 0, `docker ${args.join(' ')}\n${stdout}${stderr}`)
      return stdout
    }
    const writeContentFile = (content: string): string => {
      const path = join(swarm.directory, 'content')
      writeFileSync(path, content)
      return path
    }
    const pids = (): number[] => swarm.containerPids().toSorted((a, b) => a - b)
    const untilAll = (
      description: string,
      predicate: (pid: number) => boolean,
    ): Promise<unknown> => {
      return until(description, () =>
        Promise.resolve(pids().length === 2 && pids().every(predicate)),
      )
    }
    const hasConfig = (word: string) => (pid: number) => {
      return readFileSync(hostPathOf(pid, TARGET), 'utf8').startsWith(`${word} `)
    }

    await dockerOk('secret', 'create', 'db-1', writeContentFile(PASSWORD))
    await dockerOk('secret', 'create', 'db-2', writeContentFile(`${PASSWORD}-2`))
    for (const word of ['one', 'two', 'three']) {
      await dockerOk(
        'config',
        'create',
        '--template-driver',
        'golang',
        word,
        writeContentFile(`${word} {{.Task.Slot}}`),
      )
    }
    await dockerOk(
      ...['service', 'create', '--detach', '--name', 'web', '--replicas', '2'],
      ...['--constraint', 'node.role==worker', '--restart-delay', '0s', '--update-monitor', '1s'],
      ...['--label', 'skein.config-update=signal:HUP', '--config', `source=one,target=${TARGET}`],
      ...['--secret', 'source=db-1,target=db,uid=5,gid=6,mode=0400'],
      ...['--entrypoint', 'sh', IMAGE, '-c', PROGRAM],
    )
    await swarm.untilRunning(first, 2)
    const before = pids()
    t.deepEqual(before.map((pid) => readFileSync(hostPathOf(pid, TARGET), 'utf8')).toSorted(), [
      'one 1',
      'one 2',
    ])
    for (const pid of before) {
      const secret = hostPathOf(pid, '/run/secrets/db')
      const { mode, uid, gid } = statSync(secret)
      t.deepEqual([mode & 0o7777, uid, gid], [0o400, 5, 6])
      t.is(readFileSync(secret, 'utf8'), PASSWORD)
      t.throws(() => writeFileSync(secret, ''), { code: 'EROFS' })
    }
    for (const node of swarm.daemons) {
      t.deepEqual(findFilesContaining(PASSWORD, node.dataDirectory), [], node.options.name)
      t.false(node.log().includes(PASSWORD))
    }

    const swapConfig = (from: string, to: string): Promise<string> => {
      const add = ['--config-add', `source=${to},target=${TARGET}`]
      return dockerOk('service', 'update', '--detach', '--config-rm', from, ...add, 'web')
    }
    await swapConfig('one', 'two')
    await untilAll('the second config', hasConfig('two'))
    await until('both containers to be signalled', async () => {
      const log = await dockerOk('service', 'logs', 'web')
      return log.includes('reloaded two 1') && log.includes('reloaded two 2')
    })
    await until('the update to complete', async () => {
      return (await dockerOk('service', 'inspect', 'web')).includes('"State": "completed"')
    })
    await second.kill('SIGKILL')
    await swapConfig('two', 'three')
    await second.start()
    await untilAll('the third config', hasConfig('three'))
    await dockerOk('service', 'rollback', '--detach', 'web')
    await untilAll('the second config again', hasConfig('two'))
    t.deepEqual(pids(), before, 'the containers must not have been replaced')

    await dockerOk(
      'service',
      'update',
      '--detach',
      '--secret-rm',
      'db-1',
      '--secret-add',
      'source=db-2,target=db',
      'web',
    )
    await untilAll('the new secret', (pid) => {
      return (
        !before.includes(pid) &&
        readFileSync(hostPathOf(pid, '/run/secrets/db'), 'utf8').endsWith('-2')
      )
    })
    // Wait until the tasks are running. A container is created before the leader allows it to
    // start, and an isolated node would not start a container that is still waiting.
    await swarm.untilRunning(first, 2)

    await first.kill('SIGKILL')
    await second.kill('SIGKILL')
    const old = swarm.containerPids([third])
    await swarm.cutPower(third)
    await third.start()
    const pid = await until('the isolated node to start its container', () => {
      return Promise.resolve(
        swarm.containerPids([third]).find((candidate) => !old.includes(candidate)),
      )
    })
    t.true(hasConfig('two')(pid))
    t.is(readFileSync(hostPathOf(pid, '/run/secrets/db'), 'utf8'), `${PASSWORD}-2`)
  },
)
