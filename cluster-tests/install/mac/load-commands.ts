/** Loads every command of the CLI, and so fails if one of them imports code that needs Linux. */
import { COMMANDS, GROUPS } from '../../../src/cli/commands.ts'

const tables = [COMMANDS, ...Object.values(GROUPS).map(({ entries }) => entries)]
for (const entry of tables.flatMap((table) => Object.values(table))) await entry.load()
