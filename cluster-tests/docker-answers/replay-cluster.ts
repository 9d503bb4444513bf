/** Runs the daemons under test and brings the swarm into the state that each sequence requires. */
import { execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { makeRootfs } from '../../src/runtime/testing/rootfs.ts'
import { SKEIN, api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { TestSwarm, type NodeJson } from '../harness/swarm.ts'
import type { Responder } from './replay.ts'
import { daemonIndex } from './sequences.ts'
import { createService } from './client.ts'
import { Translation } from './translation.ts'

/** All recorded nodes had this host name. */
const HOSTNAME = 'vm'
const SUBNET = 34
/** Node IDs in the recording: the first manager, the worker and the second manager. */
const RECORDED_NODES = [
  'jrphqiknfzpkn6apfff3rsvvx',
  '2hbhe1kiy48fclomehg0lnbz5',
  'pn7livn5ro8j95b3d47fknfmq',
]

const RECORDED_KEY = 'SWMKEY-1-13r28dn15kn9wjvj3wywaak3z0nhi9pez1a2dbie554'

const IMAGES = ['bb:1', 'bb:2', 'imp:1']
/** Images that were also tagged with a registry name once the swarm existed. */
const REGISTRY_IMAGES = ['bb:1', 'bb:2']
/** A volume that existed before the recording started. */
const VOLUME = 'vol1'
const REGISTRY = '127.0.0.1:5000/lab'

export class ReplayCluster implements Responder, AsyncDisposable {
  readonly swarm: TestSwarm
  readonly translation: Translation

  constructor() {
    const program = {
      command: [SKEIN],
      flags: ['--isolation', 'copy', '--hostname', HOSTNAME],
    }
    this.swarm = new TestSwarm(3, SUBNET, [{ program }, { program }, { program }])
    const hosts = this.swarm.daemons.map((daemon) => daemon.host)
    this.translation = new Translation(
      new Map(
        ['127.0.0.1', '127.0.0.3', '127.0.0.4'].map((address, at) => [
          address,
          hosts[at] ?? address,
        ]),
      ),
    )
  }

  /** Starts the daemons and imports the recording's images into the first one. */
  async start(): Promise<void> {
    await this.swarm.start()
    const rootfs = join(this.swarm.directory, 'rootfs')
    const tar = join(this.swarm.directory, 'rootfs.tar')
    await makeRootfs(rootfs)
    for (const name of IMAGES) {
      await writeFile(join(rootfs, 'name'), name)
      execFileSync('tar', ['-C', rootfs, '-cf', tar, '.'])
      await skeinOk(this.swarm.node(0), 'image', 'import', '--change', 'CMD ["sh"]', tar, name)
    }
  }

  /** Creates the volume that already existed on the recorded machine. */
  async createVolume(): Promise<void> {
    await skeinOk(this.swarm.node(0), 'volume', 'create', VOLUME)
  }

  /**
   * Gives the nodes the label and availability that an earlier recorded command set. They lost
   * those settings when they rejoined.
   */
  async labelNodes(): Promise<void> {
    const update = ['node', 'update', '--availability', 'active']
    await skeinOk(this.swarm.node(0), ...update, '--label-add', 'q=1', await this.#nodeId(1))
    await skeinOk(this.swarm.node(0), ...update, await this.#nodeId(2))
  }

  /** Restarts a daemon. After `swarm update --autolock` it comes back locked. */
  async restart(index: number): Promise<void> {
    const daemon = this.swarm.node(index)
    await daemon.kill('SIGTERM')
    await daemon.start()
  }

  /** Unlocks a daemon with the key that `swarm unlock-key --rotate` printed. */
  async unlock(index: number): Promise<void> {
    const body = { UnlockKey: this.translation.translateText(RECORDED_KEY) }
    await api(this.swarm.node(index).socket, 'POST', '/swarm/unlock', body)
  }

  async untilLeaderElected(): Promise<void> {
    await this.swarm.leader([this.swarm.node(0), this.swarm.node(2)])
  }

  /**
   * Adds or removes nodes so that the swarm has the size that a sequence starts with. Returns true
   * if it had to create a new swarm.
   */
  async ensureNodes(nodes: number): Promise<boolean> {
    const first = this.swarm.node(0)
    const isNew = nodes > 0 && !(await this.#isMember(0))
    for (const [index, daemon] of this.swarm.daemons.entries()) {
      const isMember = await this.#isMember(index)
      if (isMember && index >= nodes && nodes > 0) await this.#remove(index)
      if (index >= nodes || isMember) continue
      if (index === 0) await skeinOk(daemon, 'swarm', 'init')
      else await this.swarm.join(daemon, index === 1 ? 'worker' : 'manager')
    }
    if (nodes === 0) return false
    for (const name of REGISTRY_IMAGES) {
      const tag = this.translation.translateText(`${REGISTRY}/${name}`)
      await skeinOk(first, 'image', 'tag', name, tag)
    }
    await until(`${nodes} nodes`, async () => {
      const all = (await api(first.socket, 'GET', '/nodes')) as NodeJson[]
      return all.filter((node) => node.Status.State === 'ready').length >= nodes
    })
    for (const [index, recorded] of RECORDED_NODES.slice(0, nodes).entries()) {
      this.translation.set(recorded, await this.#nodeId(index))
    }
    return isNew
  }

  socketOf(name: string): string {
    return this.swarm.node(daemonIndex(name)).socket
  }

  async joinToken(name: string): Promise<string> {
    const { JoinTokens: tokens } = (await api(this.swarm.node(0).socket, 'GET', '/swarm')) as {
      readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
    }
    return daemonIndex(name) === 1 ? tokens.Worker : tokens.Manager
  }

  async #remove(index: number): Promise<void> {
    const id = await this.#nodeId(index)
    if (index > 1) await skeinOk(this.swarm.node(0), 'node', 'demote', id)
    await skeinOk(this.swarm.node(index), 'swarm', 'leave', '--force')
    await skeinOk(this.swarm.node(0), 'node', 'rm', '--force', id)
  }

  async generateEvents(): Promise<void> {
    const first = this.swarm.node(0)
    const worker = await this.#nodeId(1)
    await createService(first.socket, 'ev1')
    await skeinOk(first, 'service', 'update', '--detach', '--env-add', 'A=1', 'ev1')
    await skeinOk(first, 'node', 'update', '--label-add', 'q=1', worker)
    for (const [kind, name] of [
      ['secrets', 'evsec'],
      ['configs', 'evcfg'],
    ] as const) {
      await api(first.socket, 'POST', `/${kind}/create`, { Name: name, Data: 'eA==' })
    }
    await api(first.socket, 'POST', '/networks/create', { Name: 'evnet', Driver: 'overlay' })
    for (const path of ['services/ev1', 'secrets/evsec', 'configs/evcfg', 'networks/evnet']) {
      await api(first.socket, 'DELETE', `/${path}`)
    }
  }

  async #isMember(index: number): Promise<boolean> {
    return (await this.#nodeId(index)) !== ''
  }

  async #nodeId(index: number): Promise<string> {
    const info = await api(this.swarm.node(index).socket, 'GET', '/info')
    return (info as { readonly Swarm: { readonly NodeID: string } }).Swarm.NodeID
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.swarm[Symbol.asyncDispose]()
  }
}
