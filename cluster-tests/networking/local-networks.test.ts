/** Networks of one node, as users of the docker CLI make them, without a swarm and in one. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { needing } from '../../src/base/testing/needs.ts'
import { until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** Serves what it is told under the name `store`. */
const RELAY = `mkdir /tmp/w; until wget -qO /tmp/w/index.html http://store/; do sleep 0.1; done; exec httpd -f -p 80 -h /tmp/w`

needing('docker', 'root', 'namespaces', 'nftables').serial(
  'containers of one node find each other by name and answer on the host, also after a crash',
  async (t) => {
    t.timeout(300_000)
    await using swarm = new TestSwarm(1, 96)
    await swarm.start()
    await swarm.loadImage()
    const node = swarm.node(0)
    const ok = async (...words: readonly string[]): Promise<string> => {
      const { code, stdout, stderr } = await docker(node, ...words)
      t.is(code, 0, `docker ${words.join(' ')}\n${stdout}${stderr}\n${swarm.logs()}`)
      return stdout.trim()
    }
    const refusal = async (...words: readonly string[]): Promise<string> => {
      const { code, stderr } = await docker(node, ...words)
      t.not(code, 0, words.join(' '))
      return stderr
    }
    const untilAnswer = (address: string, answer: string): Promise<unknown> => {
      return until(`${address} says ${answer}`, async () => {
        const reply = await fetch(`http://${address}/`).catch(() => undefined)
        return (await reply?.text()) === answer
      })
    }
    await ok('network', 'create', '--label', 'a=b', 'front')
    const db = ['--name', 'db', '--hostname', 'db', '--network-alias', 'store']
    await ok('run', '-d', ...db, '--network', 'front', IMAGE)
    await ok(
      'run',
      '-d',
      '--name',
      'web',
      '--network',
      'front',
      '-p',
      '80',
      IMAGE,
      'sh',
      '-c',
      RELAY,
    )
    const port = (await ok('port', 'web', '80')).split('\n')[0]?.split(':').at(-1) ?? ''
    await untilAnswer(`127.0.0.1:${port}`, 'replica db on unknown\n')

    const names = '{{range .Containers}}{{.Name}} {{end}}'
    t.deepEqual((await ok('network', 'inspect', '-f', names, 'front')).split(' ').toSorted(), [
      'db',
      'web',
    ])
    t.regex(await refusal('network', 'rm', 'front'), /network front has active endpoints/)
    t.regex(
      await refusal('run', '-d', '--name', 'late', '-p', `${port}:80`, IMAGE),
      /port is already allocated, by container web/,
    )

    await node.kill('SIGKILL')
    await node.start()
    await untilAnswer(`127.0.0.1:${port}`, 'replica db on unknown\n')

    await ok('network', 'create', 'back')
    await ok('network', 'connect', '--alias', 'store', 'back', 'db')
    await ok(
      'run',
      '-d',
      '--name',
      'other',
      '--network',
      'back',
      '-p',
      '127.0.0.1::80',
      IMAGE,
      'sh',
      '-c',
      RELAY,
    )
    await untilAnswer(await ok('port', 'other', '80'), 'replica db on unknown\n')
    await ok('network', 'disconnect', 'back', 'db')
    t.is(await ok('network', 'inspect', '-f', names, 'back'), 'other')
    await ok('rm', '-f', 'web', 'other', 'db', 'late')
    t.deepEqual((await ok('network', 'prune', '-f')).split('\n').slice(1).toSorted(), [
      'back',
      'front',
    ])
  },
)

needing('docker', 'root', 'namespaces', 'nftables').serial(
  'a plain network takes services from any manager, as in 0.1.0, or containers, also without quorum',
  async (t) => {
    t.timeout(300_000)
    await using swarm = new TestSwarm(2, 96)
    await swarm.start()
    const on = (index: number) => async (line: string) => {
      const { code, stdout, stderr } = await docker(swarm.node(index), ...line.split(' '))
      if (code !== 0) throw new Error(`${line}: ${stderr}`)
      return stdout.trim()
    }
    const [here, there] = [on(0), on(1)]
    await here('network create --label a=b early')
    await swarm.form(2)
    await swarm.loadImage()
    for (const name of ['served', 'outer', 'spare', 'joined']) await here(`network create ${name}`)
    const id = await here('network create taken')
    await until('the other manager to know', () => there('network inspect taken'))

    const stack = join(swarm.directory, 'stack.yml')
    const services = { web: { image: IMAGE, networks: ['outer'] } }
    writeFileSync(stack, JSON.stringify({ services, networks: { outer: { external: true } } }))
    await there(`service create --detach --name web --network served ${IMAGE}`)
    await here(`run --rm --network outer ${IMAGE} true`)
    await here(`stack deploy -c ${stack} one`)
    await there(`stack deploy -c ${stack} two`)
    await swarm.untilRunning(swarm.node(0), 3)
    await here('service update --detach --network-add early web')
    t.is(await here('network inspect -f {{.Scope}}{{.Labels.a}} early'), 'swarmb')

    await here(`run -d --name db --network ${id} ${IMAGE}`)
    await here('network connect joined db')
    await t.throwsAsync(here(`create --network served ${IMAGE}`), {
      message: /already used by services/,
    })
    await t.throwsAsync(here(`service create --detach --network taken ${IMAGE}`), {
      message: /already used by containers/,
    })
    await t.throwsAsync(here('network rm taken'), { message: /active endpoints/ })
    t.is(
      await here('network ls -f name=taken --format {{.ID}}{{.Scope}}'),
      `${id.slice(0, 12)}swarm`,
    )
    await here('rm -f db')
    await here('network rm taken')
    t.is(await here('network ls -q -f name=taken'), '')

    await swarm.node(1).kill('SIGKILL')
    await here('network create alone')
    for (const name of ['spare', 'alone']) {
      await here(`run -d --name on-${name} --network ${name} ${IMAGE}`)
      const ask = `run --rm --network ${name} ${IMAGE} wget -qO- http://on-${name}/`
      t.regex(await until('an answer', () => here(ask)), /^replica /)
    }
    await here('rm -f on-alone')
    await here('network rm alone')
  },
)
