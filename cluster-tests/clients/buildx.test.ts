/**
 * Tests `--cgroup-parent`, and buildx, which needs it for its BuildKit container. That container
 * runs a stand-in image. The daemon has a network namespace without a route, because buildx first
 * tries to pull the real image.
 */
import { existsSync, mkdirSync, readFileSync, readdirSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { run, type CommandResult } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const CGROUPS = '/sys/fs/cgroup'
const PIDS = existsSync(join(CGROUPS, 'cgroup.controllers')) ? CGROUPS : join(CGROUPS, 'pids')
const PLUGIN_DIRECTORIES = ['/usr/libexec', '/usr/lib', '/usr/local/lib'].map((prefix) =>
  join(prefix, 'docker/cli-plugins'),
)
/** Records the start of the connection that buildx opens through `exec`, and hangs up. */
const BUILDCTL = '#!/bin/sh\n[ "$1" != dial-stdio ] || head -c 14 >> /var/lib/buildkit/received'

const buildx = [...(process.env['PATH'] ?? '').split(':'), ...PLUGIN_DIRECTORIES]
  .map((directory) => join(directory, 'docker-buildx'))
  .find((path) => existsSync(path))
const noBuildx = { need: 'buildx', reason: 'the docker-buildx plugin is not installed' }
const missing = firstMissing('docker', 'root', 'busybox', 'overlays', 'namespaces', 'nftables')

const swarm = new TestSwarm(1, 164, [{ wrapper: [findTool('unshare') ?? 'unshare', '--net'] }])
const node = swarm.node(0)

async function ok(...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await docker(node, ...args)
  if (code !== 0) throw new Error(`docker ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
  return stdout.trim()
}

async function cgroupsOf(container: string): Promise<string> {
  const pid = await ok('inspect', '-f', '{{.State.Pid}}', container)
  return readFileSync(`/proc/${pid}/cgroup`, 'utf8')
}

function startIn(parent: string): Promise<string> {
  const flags = ['--detach', '--network=none', `--cgroup-parent=${parent}`]
  return ok('run', ...flags, '--entrypoint=sleep', IMAGE, '600')
}

test.before(async () => {
  if (missing !== undefined) return
  await swarm.start()
  await swarm.loadImage()
})

test.after.always(() => swarm[Symbol.asyncDispose]())

testUnless(missing).serial('only the parent cgroups that Skein created are removed', async (t) => {
  const top = `skein-test-${process.pid}`
  mkdirSync(join(PIDS, top))
  t.teardown(() => rmdirSync(join(PIDS, top)))
  const parent = `/${top}/jobs`
  const [first, second] = [await startIn(parent), await startIn(parent)]
  t.true((await cgroupsOf(first)).includes(`:${parent}/${first}\n`))
  t.is(await ok('inspect', '-f', '{{.HostConfig.CgroupParent}}', first), parent)
  await ok('pause', first)
  await ok('rm', '--force', first)
  t.true(existsSync(join(PIDS, parent, second)))
  await ok('rm', '--force', second)
  t.false(existsSync(join(PIDS, parent)))
  const left = ['', ...readdirSync(CGROUPS)].map((name) => join(CGROUPS, name, top))
  t.deepEqual(left.filter(existsSync), [join(PIDS, top)])
})

testUnless(missing).serial('an invalid parent cgroup is refused', async (t) => {
  for (const parent of ['/a/../b', 'a b', 'a--b.slice']) {
    const { stderr } = await docker(node, 'create', `--cgroup-parent=${parent}`, IMAGE)
    t.regex(stderr, /is not a valid cgroup/, parent)
  }
})

testUnless(missing ?? (buildx === undefined ? noBuildx : undefined)).serial(
  'buildx starts its BuildKit container and connects to it',
  async (t) => {
    const environment = [`DOCKER_HOST=unix://${node.socket}`, `DOCKER_CONFIG=${swarm.directory}/c`]
    const runBuildx = (...args: readonly string[]): Promise<CommandResult> =>
      run('env', [...environment, buildx ?? '', ...args])
    const install = ['sh', '-c', 'echo "$0" > /bin/buildctl; chmod +x /bin/buildctl', BUILDCTL]
    await ok('run', '--name=base', '--network=none', '--entrypoint=', IMAGE, ...install)
    const entrypoint = '--change=ENTRYPOINT ["sh", "-c", "exec sleep 600"]'
    await ok('commit', entrypoint, 'base', 'moby/buildkit:buildx-stable-1')

    await runBuildx('create', '--name=test', '--driver=docker-container')
    const { stderr } = await runBuildx('inspect', '--bootstrap', 'test')
    t.regex(stderr, /creating container buildx_buildkit_test0.* done/)
    t.regex(await cgroupsOf('buildx_buildkit_test0'), /:\/docker\/buildx\/[0-9a-f]{64}$/m)
    const received = await ok('exec', 'buildx_buildkit_test0', 'cat', '/var/lib/buildkit/received')
    t.regex(received, /^PRI \* HTTP\/2\.0/)
    await runBuildx('rm', '--force', 'test')
    t.is(await ok('ps', '--all', '--quiet', '--filter=name=buildx'), '')
  },
)
