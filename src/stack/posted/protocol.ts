/** The messages between the daemon and the child process that loads a posted stack. */
import type { StackRequestJson } from '../../api/stacks/stack-json.ts'
import type { Stack } from '../../compose/load.ts'

/** The argument with which the single executable runs the loader. */
export const LOADER_COMMAND = '__load-stack'

export interface LoadRequest extends StackRequestJson {
  readonly name: string
}

export type LoadReport =
  | {
      readonly type: 'loaded'
      readonly stack: Stack
      readonly disabledServices: readonly string[]
      readonly notices: readonly string[]
      readonly outline: Outline
    }
  | { readonly type: 'refused'; readonly message: string }

/** The line of a value in the file, and the outlines of its members by key or index. */
export type Outline = readonly [line: number, members?: Readonly<Record<string, Outline>>]

export const TOO_COMPLEX_ADVICE =
  'Simplify its aliases, variables, extends and port ranges, or use skein stack deploy.'
