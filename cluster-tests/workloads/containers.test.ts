/**
 * Containers of one node by the docker CLI: their files, policies and limits, and what happens to the
 * daemon and the swarm around them.
 */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { needing } from '../../src/base/testing/needs.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const containerTest = needing('docker', 'root', 'mounts').serial

containerTest('docker run, and what a container survives', async (t) => {
  await using swarm = new TestSwarm(1, 87)
  const node = swarm.node(0)
  await swarm.start()
  const on = async (...words: readonly string[]): Promise<string> => {
    const { code, stdout, stderr } = await docker(node, ...words)
    t.is(code, 0, `docker ${words.join(' ')}\n${stdout}${stderr}`)
    return stdout.trim()
  }
  const refused = async (...words: readonly string[]): Promise<string> => {
    const { code, stderr } = await docker(node, ...words)
    t.not(code, 0, `docker ${words.join(' ')}`)
    return stderr
  }
  const shown = (name: string, format: string): Promise<string> =>
    on('inspect', '--format', format, name)
  const reaches = (name: string, state: string): Promise<unknown> =>
    until(`${name} to be ${state}`, async () => {
      return (
        (await docker(node, 'ps', '-aqf', `name=^${name}$`, '-f', `status=${state}`)).stdout !== ''
      )
    })
  const run = (name: string, ...words: readonly string[]): Promise<string> =>
    on('run', '--detach', '--network', 'none', '--name', name, ...words)

  t.regex(await refused('create', 'nothing:1'), /No such image|manifest|pull|registry/i)
  await swarm.loadImage()
  const id = await run(
    'keeper',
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
  t.regex(await refused('create', '--name', 'keeper', IMAGE), /is already in use by container/)
  t.regex(await refused('rm', 'keeper'), /cannot remove a running container/)
  t.regex(await refused('rmi', IMAGE), /is being used/)
  t.regex(
    await refused('run', '-d', '--network', 'none', '--name', 'wrong', IMAGE, 'nosuch'),
    /not found/,
  )
  t.is(await shown('wrong', '{{.State.Status}} {{.State.ExitCode}}'), 'created 127')
  t.regex(await refused('create', '--gpus', 'all', IMAGE), /--device/)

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
  await run('ill', ...check, IMAGE, 'sh', '-c', 'until [ -e /now ]; do sleep 0.1; done; sleep 1000')
  await until('a container to be unhealthy', async () => {
    return (await on('ps', '-q', '--filter', 'health=unhealthy')) !== ''
  })
  t.is(await shown('ill', '{{.State.Status}}'), 'running')
  await until('two more attempts', async () => {
    return (await shown('failing', '{{.RestartCount}} {{.State.Status}}')) === '2 exited'
  })
  t.is(await shown('failing', '{{.State.ExitCode}}'), '4')
  await until('a brief one to be gone with its volume', async () => {
    const names = await on('ps', '-a', '--format', '{{.Names}}')
    return !names.includes('brief') && (await on('volume', 'ls', '-q')).split('\n').length === 1
  })

  const pid = await shown('keeper', '{{.State.Pid}}')
  await node.kill()
  await node.start()
  await skeinOk(node, 'swarm', 'init')
  await on('service', 'create', '--detach', '--name', 'web', IMAGE)
  await swarm.untilRunning(node, 1)
  t.regex(await refused('rm', await on('ps', '-q', '--filter', 'is-task=true')), /service web/)
  await skeinOk(node, 'swarm', 'leave', '--force')
  t.is(await shown('keeper', '{{.State.Pid}}'), pid, 'neither daemon nor swarm matter to it')

  await on('update', '--restart', 'unless-stopped', '--memory', '32m', 'keeper')
  await on('rename', 'keeper', 'kept')
  await on('restart', '--time', '0', 'kept')
  await on('stop', '--time', '0', 'ill')
  t.is(await shown('ill', '{{.State.ExitCode}}'), '137')
  await swarm.cutPower(node)
  await node.start()
  await reaches('kept', 'running')
  t.is(await shown('ill', '{{.State.Status}}'), 'exited')
  const log = await on('inspect', '--format', '{{.HostConfig.Memory}} {{.Name}}', 'kept')
  t.is(log, `${32 * 1024 * 1024} /kept`)

  await on('container', 'prune', '--force')
  t.is(await on('ps', '-a', '--format', '{{.Names}}'), 'kept')
  await on('rm', '--force', '--volumes', 'kept')
  t.is(await on('volume', 'ls', '-q'), '')
  t.deepEqual(readdirSync(join(node.dataDirectory, 'containers')), [])
})
