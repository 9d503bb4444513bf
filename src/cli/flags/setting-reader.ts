/** Looks up the daemon's settings in its flags and variables, which are edited by hand. */
import { existsSync } from 'node:fs'
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import { variableName, withVariableNames } from '../../base/setting-variables.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, type CommandContext, type Flag } from '../parser/command.ts'
import { unquoted } from '../../store/specs/job-schedule.ts'

/**
 * What separates the items of a list besides the commas of a variable. A flag that is not listed
 * takes one item, which may contain commas.
 */
const SEPARATORS: Readonly<Record<string, RegExp>> = {
  seed: /[\s,]+/,
  'insecure-registry': /[\s,]+/,
  'registry-mirror': /[\s,]+(?=https?:|$)/i,
  'image-rate': /,/,
  'default-address-pool': /,/,
}

export function isPathFlag({ name, value }: Flag): boolean {
  return value === 'path' || name === 'data-dir' || name === 'socket'
}

/** Trims a path, unless the file really has such a name: it may hold a node's data. */
export function trimPath(text: string): string {
  const path = text.replace(/^\s*unix:\/\//i, '')
  const trimmed = unquoted(path)
  return trimmed === path || existsSync(path) ? path : trimmed
}

/** Removes what systemd and `docker run --env-file` leave in a value: a comment, and quotes. */
function trimValue(text: string): string {
  return unquoted(text.replace(/\s#.*/s, ''))
}

export class SettingReader {
  readonly environment: CommandContext['environment']
  readonly #flags: readonly Flag[]
  readonly #args: Arguments

  constructor(flags: readonly Flag[], args: Arguments, environment: CommandContext['environment']) {
    this.#flags = flags
    this.#args = args
    this.environment = environment
  }

  /** The variables that are in effect: those that are not blank, and whose flag is not given. */
  get variables(): readonly string[] {
    return this.#flags
      .filter(({ name }) => !this.#args.has(name) && this.#variable(name) !== undefined)
      .map(({ name }) => variableName(name))
  }

  readonly option = (name: string): string | undefined => {
    const variable = this.#variable(name)
    const text = this.#args.text(name) ?? variable
    return text === undefined ? undefined : this.#trim(name, text)
  }

  readonly options = (name: string): readonly string[] => {
    const split = (text: string): string[] => {
      const separator = SEPARATORS[name]
      const items = separator === undefined ? [text] : text.split(separator)
      return items.map((item) => this.#trim(name, item)).filter((item) => item !== '')
    }
    if (!this.#args.has(name)) return (this.option(name) ?? '').split(',').flatMap(split)
    // An empty flag is passed on so that it is refused. It often comes from an unset variable.
    return this.#args.list(name).flatMap((text) => (text.trim() === '' ? '' : split(text)))
  }

  /** Runs `parse`, and attributes its errors. */
  read<T>(parse: (reader: SettingReader) => T): T {
    try {
      return parse(this)
    } catch (error) {
      throw this.attribute(error)
    }
  }

  /** Returns an error about a flag as an error about its variable, if that was used instead. */
  attribute(error: unknown): unknown {
    if (!(error instanceof CommandError) && !isSwarmError(error)) return error
    const message = withVariableNames(errorText(error), this.variables)
    if (message === errorText(error)) return error
    if (isSwarmError(error)) return new SwarmError(error.code, message)
    return new CommandError(message, { exitCode: error.exitCode })
  }

  #variable(name: string): string | undefined {
    const text = this.environment[variableName(name)] ?? ''
    return this.#trim(name, text) === '' ? undefined : text
  }

  #trim(name: string, text: string): string {
    const isPath = this.#flags.some((flag) => flag.name === name && isPathFlag(flag))
    return isPath ? trimPath(text) : trimValue(text)
  }
}
