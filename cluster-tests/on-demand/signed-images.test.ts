/** Tests `skein trust` with a multi-platform image, a worker that is cut off, and release 0.2.0. */
import { existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { api, run, until, type Daemon } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { at } from '../../src/base/assert.ts'
import { errorText } from '../../src/base/errors.ts'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { runInProcess } from '../../src/cli/testing/skein.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { earlierRelease } from '../harness/releases.ts'
import { TestSwarm } from '../harness/swarm.ts'

/** Returns functions that run commands against a daemon. Commands are split at spaces. */
function operator({ directory }: TestSwarm, daemon: Daemon) {
  const expect = async (line: string, succeeds: boolean): Promise<string> => {
    const environment = { HOME: directory, SKEIN_HOST: `unix://${daemon.socket}` }
    const { exitCode, out, err } = await runInProcess(line.split(' '), environment)
    if ((exitCode === 0) !== succeeds) throw new Error(`${line}: exit ${exitCode}: ${out}${err}`)
    return out + err
  }
  return { ok: (line: string) => expect(line, true), fails: (line: string) => expect(line, false) }
}

/** Writes an archive of `web:1` for two platforms. Returns the digests of their manifests. */
async function buildIndex(directory: string, archive: string): Promise<string[]> {
  const storage = ['--root', join(directory, 'buildah'), '--runroot', join(directory, 'run')]
  const manifest = async (...args: readonly string[]): Promise<string> => {
    const result = await run('buildah', [...storage, '--storage-driver=vfs', 'manifest', ...args])
    if (result.code !== 0) throw new Error(result.stderr)
    return result.stdout
  }
  await manifest('create', 'list')
  for (const architecture of ['amd64', 'arm64']) {
    const output = join(directory, `${architecture}.tar`)
    const foreign = { busybox: '/bin/busybox', platform: { os: 'linux', architecture } }
    await makeDemoImage({ output, foreign })
    await manifest('add', 'list', `oci-archive:${output}`)
  }
  await manifest('push', '--all', 'list', `oci-archive:${archive}:docker.io/library/web:1`)
  const { stdout } = await run('skopeo', ['inspect', '--raw', `oci-archive:${archive}`])
  const { manifests } = JSON.parse(stdout) as { manifests: { digest: string }[] }
  return manifests.map(({ digest }) => digest)
}

testRequiring('namespaces', 'buildah', 'skopeo').serial(
  'a worker that was cut off catches up with a rotation and the revocation of an index',
  async (t) => {
    using hosts = new TestHosts('skt-u', '172.31.230', 2)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(1)
    await swarm.tolerateSlowStarts()
    const manager = operator(swarm, swarm.node(0))
    const [archive, policy] = [join(swarm.directory, 'web.tar'), join(swarm.directory, 'policy')]
    const platforms = await buildIndex(swarm.directory, archive)
    writeFileSync(policy, 'admission:\n  signatures: enforce\n')
    await manager.ok(`image load --input ${archive}`)
    await manager.ok('trust init')
    await manager.ok(`policy apply ${policy}`)
    const signed = at((await manager.ok('trust sign web:1')).split('\n'), 0)
    const create = 'service create --detach --restart-delay 0s --constraint node.role==worker'
    await manager.ok(`${create} --name web web:1`)
    await swarm.untilRunning(swarm.node(0), 1)
    t.is(platforms.length, 2)
    for (const digest of platforms) {
      t.regex(await manager.fails(`${create} web:1@${digest}`), /does not match the signed digest/)
    }

    hosts.setLink(1, 'down')
    await manager.ok('trust rotate --new-signer --new-root-keys 2')
    t.regex(await manager.ok('trust revoke web:1'), /still used by web/)
    await manager.ok('trust rotate')
    await manager.ok(`trust sign ${signed.replace(/@.*/, `@sha256:${'a'.repeat(64)}`)}`)
    const createContainer = () =>
      api(swarm.node(1).socket, 'POST', '/containers/create', { Image: signed })
    await createContainer()

    hosts.setLink(1, 'up')
    const refusal = await until(
      'the worker to learn of the revocation',
      () => createContainer().then(() => undefined, errorText),
      60_000,
    )
    t.regex(refusal, /was revoked on/)
    for (const digest of platforms) {
      t.regex(await manager.fails(`${create} web@${digest}`), /not signed/)
    }
    const pid = at(swarm.containerPids(), 0)
    process.kill(pid, 'SIGKILL')
    await until('the admitted task to restart', () =>
      Promise.resolve(swarm.containerPids().some((other) => other !== pid)),
    )
  },
)

const program = earlierRelease('0.2.0')

testUnless('need' in program ? program : undefined).serial(
  'a swarm with a 0.2.0 node refuses a repository, and no keys are left behind',
  async (t) => {
    if ('need' in program) return
    await using swarm = new TestSwarm(2, 231, [{ program }])
    await swarm.start()
    await swarm.form(2)
    const [old, current] = [operator(swarm, swarm.node(0)), operator(swarm, swarm.node(1))]
    t.regex(await old.fails('trust init'), /this daemon is too old for "skein trust init"/)
    t.regex(await current.fails('trust init'), /on every node: n1 \(runs Skein 0\.2\.0\)/)
    const directory = join(swarm.directory, '.config/skein/trust')
    const files = existsSync(directory) ? readdirSync(directory, { recursive: true }) : []
    t.deepEqual(
      files.filter((name) => name.includes('.')),
      [],
    )
  },
)
