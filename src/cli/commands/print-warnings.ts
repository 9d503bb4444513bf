import { indentedMessage } from '../../base/printable.ts'
import type { CommandContext } from '../parser/command.ts'

/** Prints the warnings in a response from the daemon. */
export function printWarnings(
  { console }: CommandContext,
  { Warnings }: { readonly Warnings?: readonly string[] | null },
): void {
  for (const warning of Warnings ?? []) console.writeError(`${indentedMessage(warning)}\n`)
}
