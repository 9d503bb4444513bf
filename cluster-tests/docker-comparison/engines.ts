/** Starts Skein or dockerd on a test machine, with the demo image loaded. */
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SKEIN, until } from '../../scripts/daemon-process.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { runTool } from '../../src/host/run-command.ts'
import { privateDockerd } from '../harness/peers/dockerd.ts'
import { TestSwarm, demoImage } from '../harness/swarm.ts'
import { Engine, type EngineName } from './engine.ts'
import { HOST_ADDRESS, HOST_NAME, Machine } from './machine.ts'

export interface EngineOptions {
  /** Whether the engine is the manager of a one-node swarm. */
  readonly swarm?: boolean
  /** A program that is not installed on the engine's machine, such as `crun`. */
  readonly without?: string
}

/** Starts an engine. Disposing of `resources` stops it and removes everything that it created. */
export async function startEngine(
  name: EngineName,
  options: EngineOptions,
  resources: AsyncDisposableStack,
): Promise<Engine> {
  const machine = resources.use(await Machine.create())
  const hidden = options.without === undefined ? undefined : findTool(options.without)
  if (hidden !== undefined) {
    await runTool([...machine.prefix, 'mount', '--bind', '/dev/null', hidden])
  }
  const engine = await (name === 'skein' ? startSkein : startDockerd)(machine, resources)
  await engine.ok('load', '--input', await demoImage())
  if (options.swarm === true) {
    await engine.ok('swarm', 'init', '--advertise-addr', HOST_ADDRESS)
    await until('the node to be ready', async () => {
      return (await engine.ok('node', 'ls', '--format', '{{.Status}}')) === 'Ready'
    })
  }
  return engine
}

async function startSkein(machine: Machine, resources: AsyncDisposableStack): Promise<Engine> {
  const settings = {
    wrapper: machine.prefix,
    listenAddress: `${HOST_ADDRESS}:2377`,
    program: { command: [SKEIN], flags: ['--hostname', HOST_NAME] },
  }
  const swarm = resources.use(new TestSwarm(1, 0, [settings]))
  await swarm.start()
  const { directory } = swarm
  return new Engine({ name: 'skein', socket: swarm.node(0).socket, directory, machine })
}

async function startDockerd(machine: Machine, resources: AsyncDisposableStack): Promise<Engine> {
  const directory = mkdtempSync(join(tmpdir(), 'skein-dockerd-'))
  const daemon = privateDockerd(directory, machine.prefix)
  resources.defer(() => daemon.remove())
  await daemon.start()
  return new Engine({ name: 'dockerd', socket: join(directory, 'docker.sock'), directory, machine })
}
