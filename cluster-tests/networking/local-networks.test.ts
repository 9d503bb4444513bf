/** Tests node-local networks created with the docker CLI, both outside and inside a swarm. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** Fetches the page from the host `store` and serves it. */
const RELAY_SCRIPT = `mkdir /tmp/w; until wget -qO /tmp/w/index.html http://store/; do sleep 0.1; done; exec httpd -f -p 80 -h /tmp/w`

testRequiring('docker', 'root', 'namespaces', 'nftables').serial(
  'containers on a node-local network resolve each other and publish ports, even after a crash',
  async (t) => {
    t.timeout(300_000)
    await using swarm = new TestSwarm(1, 96)
    await swarm.start()
    await swarm.loadImage()
    const node = swarm.node(0)
    const dockerOk = async (...args: readonly string[]): Promise<string> => {
      const { code, stdout, stderr } = await docker(node, ...args)
      t.is(code, 0, `docker ${args.join(' ')}\n${stdout}${stderr}\n${swarm.logs()}`)
      return stdout.trim()
    }
    const expectFailure = async (...args: readonly string[]): Promise<string> => {
      const { code, stderr } = await docker(node, ...args)
      t.not(code, 0, args.join(' '))
      return stderr
    }
    const untilResponse = (address: string, expected: string): Promise<unknown> => {
      return until(`${address} to respond with ${expected}`, async () => {
        const reply = await fetch(`http://${address}/`).catch(() => undefined)
        return (await reply?.text()) === expected
      })
    }
    await dockerOk('network', 'create', '--label', 'a=b', 'front')
    const db = ['--name', 'db', '--hostname', 'db', '--network-alias', 'store']
    await dockerOk('run', '-d', ...db, '--network', 'front', IMAGE)
    await dockerOk(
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
      RELAY_SCRIPT,
    )
    const port = (await dockerOk('port', 'web', '80')).split('\n')[0]?.split(':').at(-1) ?? ''
    await untilResponse(`127.0.0.1:${port}`, 'replica db on unknown\n')

    const names = '{{range .Containers}}{{.Name}} {{end}}'
    t.deepEqual(
      (await dockerOk('network', 'inspect', '-f', names, 'front')).split(' ').toSorted(),
      ['db', 'web'],
    )
    t.regex(await expectFailure('network', 'rm', 'front'), /network front has active endpoints/)
    t.regex(
      await expectFailure('run', '-d', '--name', 'late', '-p', `${port}:80`, IMAGE),
      /port is already allocated to container web/,
    )

    await node.kill('SIGKILL')
    await node.start()
    await untilResponse(`127.0.0.1:${port}`, 'replica db on unknown\n')

    await dockerOk('network', 'create', 'back')
    await dockerOk('network', 'connect', '--alias', 'store', 'back', 'db')
    await dockerOk(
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
      RELAY_SCRIPT,
    )
    await untilResponse(await dockerOk('port', 'other', '80'), 'replica db on unknown\n')
    await dockerOk('network', 'disconnect', 'back', 'db')
    t.is(await dockerOk('network', 'inspect', '-f', names, 'back'), 'other')
    await dockerOk('rm', '-f', 'web', 'other', 'db', 'late')
    t.deepEqual((await dockerOk('network', 'prune', '-f')).split('\n').slice(1).toSorted(), [
      'back',
      'front',
    ])
  },
)

testRequiring('docker', 'root', 'namespaces', 'nftables').serial(
  'an unscoped network serves services from any manager, as in 0.1.0, or containers without a quorum',
  async (t) => {
    t.timeout(300_000)
    await using swarm = new TestSwarm(2, 96)
    await swarm.start()
    const dockerOn = (index: number) => async (line: string) => {
      const { code, stdout, stderr } = await docker(swarm.node(index), ...line.split(' '))
      if (code !== 0) throw new Error(`${line}: ${stderr}`)
      return stdout.trim()
    }
    const [onFirst, onSecond] = [dockerOn(0), dockerOn(1)]
    await onFirst('network create --label a=b early')
    await swarm.form(2)
    await swarm.loadImage()
    for (const name of ['served', 'outer', 'spare', 'joined'])
      await onFirst(`network create ${name}`)
    const id = await onFirst('network create taken')
    await until('the other manager to see the network', () => onSecond('network inspect taken'))

    const stack = join(swarm.directory, 'stack.yml')
    const services = { web: { image: IMAGE, networks: ['outer'] } }
    writeFileSync(stack, JSON.stringify({ services, networks: { outer: { external: true } } }))
    await onSecond(`service create --detach --name web --network served ${IMAGE}`)
    await onFirst(`run --rm --network outer ${IMAGE} true`)
    await onFirst(`stack deploy -c ${stack} one`)
    await onSecond(`stack deploy -c ${stack} two`)
    await swarm.untilRunning(swarm.node(0), 3)
    await onFirst('service update --detach --network-add early web')
    t.is(await onFirst('network inspect -f {{.Scope}}{{.Labels.a}} early'), 'swarmb')

    await onFirst(`run -d --name db --network ${id} ${IMAGE}`)
    await onFirst('network connect joined db')
    await t.throwsAsync(onFirst(`create --network served ${IMAGE}`), {
      message: /already used by services/,
    })
    await t.throwsAsync(onFirst(`service create --detach --network taken ${IMAGE}`), {
      message: /already used by containers/,
    })
    await t.throwsAsync(onFirst('network rm taken'), { message: /active endpoints/ })
    t.is(
      await onFirst('network ls -f name=taken --format {{.ID}}{{.Scope}}'),
      `${id.slice(0, 12)}swarm`,
    )
    await onFirst('rm -f db')
    await onFirst('network rm taken')
    t.is(await onFirst('network ls -q -f name=taken'), '')

    await swarm.node(1).kill('SIGKILL')
    await onFirst('network create alone')
    for (const name of ['spare', 'alone']) {
      await onFirst(`run -d --name on-${name} --network ${name} ${IMAGE}`)
      const command = `run --rm --network ${name} ${IMAGE} wget -qO- http://on-${name}/`
      t.regex(await until('a response', () => onFirst(command)), /^replica /)
    }
    await onFirst('rm -f on-alone')
    await onFirst('network rm alone')
  },
)
