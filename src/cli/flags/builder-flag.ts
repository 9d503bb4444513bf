/** `--builder`, for the commands that build images. */
import type { Arguments } from '../parser/arguments.ts'
import { invalidFlag, type Flag } from '../parser/command.ts'

const BUILDERS = ['auto', 'docker', 'node'] as const

export type BuilderName = (typeof BUILDERS)[number]

export function builderFlag(fallback: BuilderName): Flag {
  const choices = '"docker" on this computer, the "node", or "auto" to prefer Docker'
  return { name: 'builder', kind: 'string', help: `Build with ${choices} (default "${fallback}")` }
}

/** @throws CommandError */
export function parseBuilder(args: Arguments): BuilderName | undefined {
  const text = args.text('builder')
  const name = BUILDERS.find((builder) => builder === text)
  if (text === undefined || name !== undefined) return name
  throw invalidFlag('builder', text, `must be one of ${BUILDERS.join(', ')}`)
}
