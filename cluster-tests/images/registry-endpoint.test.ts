/**
 * Uses nodes as registries: skopeo and the docker CLI push images to them, and the swarm runs those
 * images.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { sha256 } from '../../src/image/oci/digest.ts'
import { dockerArchive, buildTar } from '../../src/image/testing/image-fixtures.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { run, skeinOk, type CommandResult, type Daemon } from '../../scripts/daemon-process.ts'
import { TestSwarm, demoImage } from '../harness/swarm.ts'

const SUBNET = 99
const ADDRESSES = [1, 2, 3].map((host) => `127.${SUBNET}.0.${host}:5000`)
const [FIRST_REGISTRY = '', SECOND_REGISTRY = '', WORKER_REGISTRY = ''] = ADDRESSES

/** Runs `skopeo copy` with an optional password for the destination. */
function copy(from: string, to: string, password?: string): Promise<CommandResult> {
  const credentials = password === undefined ? [] : [`--dest-creds=any:${password}`]
  const insecureFlags = ['--src-tls-verify=false', '--dest-tls-verify=false']
  return run('skopeo', ['copy', ...insecureFlags, ...credentials, from, to])
}

testRequiring('docker', 'skopeo').serial(
  'skopeo and docker push images to a node, and the whole swarm runs them',
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-endpoint-'))
    t.teardown(() => rmSync(directory, { recursive: true }))
    const settings = ADDRESSES.map((address) => ({ env: { SKEIN_REGISTRY_LISTEN: address } }))
    await using swarm = new TestSwarm(3, SUBNET, settings)
    const [first, second, worker] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await swarm.start()
    await swarm.form(2)
    const ok = async (command: Promise<CommandResult>): Promise<string> => {
      const { code, stdout, stderr } = await command
      t.is(code, 0, `${stdout}${stderr}`)
      return stdout
    }

    const archive = `docker-archive:${await demoImage()}`
    const rejected = await copy(archive, `docker://${FIRST_REGISTRY}/shop/app:1`)
    t.regex(rejected.stderr, /pushing requires a password; log in: skein registry password/)
    const password = await skeinOk(first, 'registry', 'password')
    await ok(copy(archive, `docker://${FIRST_REGISTRY}/shop/app:1`, password))
    const create = ['service', 'create', '--detach', '--mode', 'global', '--name']
    await skeinOk(first, ...create, 'web', 'shop/app:1')
    await swarm.untilRunning(first, 3)

    // Pull from another node, which received the image's files and not the compressed layers that
    // were pushed.
    await ok(copy(`docker://${SECOND_REGISTRY}/shop/app:1`, `oci:${directory}/layout:0`))

    // Only the first node has this image. The second manager fetches it, but the worker is not
    // allowed to.
    const other = join(directory, 'other.tar')
    writeFileSync(other, dockerArchive(['alone:1'], [buildTar([{ path: 'other', content: 'x' }])]))
    await skeinOk(first, 'image', 'load', '--input', other)
    await ok(copy(`docker://${SECOND_REGISTRY}/alone:1`, `oci:${directory}/layout:1`))
    const denied = await copy(`docker://${WORKER_REGISTRY}/alone:1`, `oci:${directory}/layout:2`)
    t.regex(denied.stderr, /a worker may only fetch the images of its own tasks/)

    // Use the docker CLI to push from one node to another.
    await skeinOk(second, 'service', 'rm', 'web')
    const docker = (daemon: Daemon, ...args: string[]): Promise<CommandResult> =>
      run('docker', ['--config', directory, '--host', `unix://${daemon.socket}`, ...args])
    const name = `${FIRST_REGISTRY}/shop/other:2`
    await ok(docker(second, 'tag', 'shop/app:1', name))
    t.regex((await docker(second, 'push', name)).stderr, /pushing requires a password/)
    await ok(docker(second, 'login', '--username', 'ann', '--password', password, FIRST_REGISTRY))
    t.regex(await ok(docker(second, 'push', name)), /2: digest: sha256:\w{64}/)
    await skeinOk(second, ...create, 'other', 'shop/other:2')
    await swarm.untilRunning(first, 3)

    // An uploaded blob is still there after the daemon is killed, so an interrupted push can
    // resume.
    const blob = Buffer.from('a layer of an image whose push was interrupted')
    const headers = { Authorization: `Bearer ${password}` }
    const path = `http://${FIRST_REGISTRY}/v2/late/blobs`
    const query = `digest=${sha256(blob)}`
    t.is(
      (await fetch(`${path}/uploads/?${query}`, { method: 'POST', headers, body: blob })).status,
      201,
    )
    await first.kill()
    await first.start()
    const response = await fetch(`${path}/${sha256(blob)}`, { headers })
    t.is(await response.text(), blob.toString())
    await swarm.untilRunning(first, 3)
    t.is(worker.running, true)
  },
)
