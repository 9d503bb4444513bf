/**
 * The SSH address of each node that `skein machine` has set up. The addresses are stored per user,
 * because they depend on that user's SSH configuration.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import { decodeSource } from '../../compose/source-text.ts'
import { CommandError, type CommandContext } from '../parser/command.ts'
import { configDirectory, writeConfigFile } from './contexts.ts'

type Environment = CommandContext['environment']

export interface KnownMachine {
  readonly nodeId: string
  /** Missing in records of release 0.3.0. */
  readonly swarmId?: string | undefined
  readonly name: string
  /** `ssh://[USER@]HOST[:PORT]` */
  readonly host: string
  /** The address with the daemon's socket, if that is not the default. */
  readonly daemonHost?: string | undefined
  /** True once `machine rm` has started, so that it can continue once the node is removed. */
  readonly isLeaving?: boolean
}

/** Returns the machines of all swarms. @throws CommandError if the file is damaged */
export function knownMachines(environment: Environment): readonly KnownMachine[] {
  const path = machinesPath(environment)
  try {
    const { machines } = JSON.parse(decodeSource(readFileSync(path), path)) as {
      readonly machines: readonly KnownMachine[]
    }
    return [...machines]
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return []
    throw new CommandError(`${path}: cannot read the list of machines: ${String(error)}`, {
      cause: error,
    })
  }
}

export function writeMachines(environment: Environment, machines: readonly KnownMachine[]): void {
  writeConfigFile(machinesPath(environment), { machines })
}

/** Removes the socket path from a context's address. */
export function withoutSocket(host: string): string {
  return host.replace(/^(ssh:\/\/[^/]+)\/.*$/, '$1')
}

function machinesPath(environment: Environment): string {
  return join(configDirectory(environment), 'machines.json')
}
