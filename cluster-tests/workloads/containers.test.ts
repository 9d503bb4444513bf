/**
 * Tests standalone containers with the docker CLI: their files, restart policies and limits, and
 * how they cope with daemon restarts and swarm changes.
 */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const containerTest = testRequiring('docker', 'root', 'mounts').serial

containerTest(
  "standalone containers follow Docker's lifecycle and survive daemon and swarm changes",
  async (t) => {
    await using swarm = new TestSwarm(1, 87)
    const node = swarm.node(0)
    await swarm.start()
    const dockerOk = async (...args: readonly string[]): Promise<string> => {
      const { code, stdout, stderr } = await docker(node, ...args)
      t.is(code, 0, `docker ${args.join(' ')}\n${stdout}${stderr}`)
      return stdout.trim()
    }
    const expectFailure = async (...args: readonly string[]): Promise<string> => {
      const { code, stderr } = await docker(node, ...args)
      t.not(code, 0, `docker ${args.join(' ')}`)
      return stderr
    }
    const inspect = (name: string, format: string): Promise<string> =>
      dockerOk('inspect', '--format', format, name)
    const untilState = (name: string, state: string): Promise<unknown> =>
      until(`${name} to be ${state}`, async () => {
        return (
          (await docker(node, 'ps', '-aqf', `name=^${name}$`, '-f', `status=${state}`)).stdout !==
          ''
        )
      })
    const run = (name: string, ...args: readonly string[]): Promise<string> =>
      dockerOk('run', '--detach', '--network', 'none', '--name', name, ...args)

    // The client asks for a pull, which the harness keeps from reaching Docker Hub.
    t.regex(
      await expectFailure('create', 'nothing:1'),
      /registry-1\.docker\.io.*the proxy .* failed/,
    )
    await swarm.loadImage()
    const id = await run(
      'app',
      '-v',
      '/cache',
      '--memory',
      '64m',
      IMAGE,
      'sh',
      '-c',
      'echo x >>/f; sleep 1000',
    )
    t.regex(id, /^[0-9a-f]{64}$/)
    t.regex(await expectFailure('create', '--name', 'app', IMAGE), /is already in use by container/)
    t.regex(await expectFailure('rm', 'app'), /cannot remove a running container/)
    t.regex(await expectFailure('rmi', IMAGE), /is being used/)
    t.regex(
      await expectFailure('run', '-d', '--network', 'none', '--name', 'wrong', IMAGE, 'nosuch'),
      /not found/,
    )
    t.is(await inspect('wrong', '{{.State.Status}} {{.State.ExitCode}}'), 'created 127')
    t.regex(
      await expectFailure('create', '--gpus', 'driver=other', IMAGE),
      /not nvidia, amd or cdi/,
    )

    await run('failing', '--restart', 'on-failure:2', IMAGE, 'sh', '-c', 'exit 4')
    await run('brief', '--rm', '-v', '/gone', IMAGE, 'true')
    const check = [
      '--health-cmd',
      'test -e /well',
      '--health-interval',
      '100ms',
      '--health-retries',
      '1',
    ]
    await run(
      'unhealthy',
      ...check,
      IMAGE,
      'sh',
      '-c',
      'until [ -e /now ]; do sleep 0.1; done; sleep 1000',
    )
    await until('a container to be unhealthy', async () => {
      return (await dockerOk('ps', '-q', '--filter', 'health=unhealthy')) !== ''
    })
    t.is(await inspect('unhealthy', '{{.State.Status}}'), 'running')
    await until('two restart attempts', async () => {
      return (await inspect('failing', '{{.RestartCount}} {{.State.Status}}')) === '2 exited'
    })
    t.is(await inspect('failing', '{{.State.ExitCode}}'), '4')
    await until('the --rm container and its volume to be removed', async () => {
      const names = await dockerOk('ps', '-a', '--format', '{{.Names}}')
      return (
        !names.includes('brief') && (await dockerOk('volume', 'ls', '-q')).split('\n').length === 1
      )
    })

    const pid = await inspect('app', '{{.State.Pid}}')
    await node.kill()
    await node.start()
    await skeinOk(node, 'swarm', 'init')
    await dockerOk('service', 'create', '--detach', '--name', 'web', IMAGE)
    await swarm.untilRunning(node, 1)
    t.regex(
      await expectFailure('rm', await dockerOk('ps', '-q', '--filter', 'is-task=true')),
      /service web/,
    )
    await skeinOk(node, 'swarm', 'leave', '--force')
    t.is(
      await inspect('app', '{{.State.Pid}}'),
      pid,
      'daemon restarts and swarm changes must not affect the container',
    )

    await dockerOk('update', '--restart', 'unless-stopped', '--memory', '32m', 'app')
    await dockerOk('rename', 'app', 'renamed')
    await dockerOk('restart', '--time', '0', 'renamed')
    await dockerOk('stop', '--time', '0', 'unhealthy')
    t.is(await inspect('unhealthy', '{{.State.ExitCode}}'), '137')
    await swarm.cutPower(node)
    await node.start()
    await untilState('renamed', 'running')
    t.is(await inspect('unhealthy', '{{.State.Status}}'), 'exited')
    const inspected = await dockerOk(
      'inspect',
      '--format',
      '{{.HostConfig.Memory}} {{.Name}}',
      'renamed',
    )
    t.is(inspected, `${32 * 1024 * 1024} /renamed`)

    await dockerOk('container', 'prune', '--force')
    t.is(await dockerOk('ps', '-a', '--format', '{{.Names}}'), 'renamed')
    await dockerOk('rm', '--force', '--volumes', 'renamed')
    t.is(await dockerOk('volume', 'ls', '-q'), '')
    t.deepEqual(readdirSync(join(node.dataDirectory, 'containers')), [])
  },
)
