/** Reports ignored settings to the daemon's log, `skein daemon --install` and `skein doctor`. */
import { readFile } from 'node:fs/promises'
import { errorText, ignoreErrno } from '../base/errors.ts'
import { decodeSource } from '../compose/decode-source.ts'
import type { Finding } from '../setup/doctor/finding.ts'
import { ignoredSettings } from '../setup/ignored-settings.ts'
import { SETTINGS_PATH } from '../setup/install/paths.ts'
import { isServiceUnit } from '../setup/system/service-unit.ts'
import type { CommandContext, Flag } from './parser/command.ts'

type Environment = CommandContext['environment']

/** Returns undefined if there is no settings file. */
export async function readSettingsFile(): Promise<string | undefined> {
  const bytes = await readFile(SETTINGS_PATH).catch(ignoreErrno('ENOENT'))
  // Only UTF-16 has zero bytes. Other files may have comments in any encoding.
  return bytes?.includes(0) === true ? decodeSource(bytes, SETTINGS_PATH) : bytes?.toString()
}

/** The settings file applies only to a daemon that the service has started. */
export async function daemonWarnings(
  flags: readonly Flag[],
  environment: Environment,
): Promise<readonly string[]> {
  if (await isServiceUnit()) return await warningsWithFile(flags, environment)
  return ignoredSettings(flags, environment)
}

export async function settingFindings(
  flags: readonly Flag[],
  environment: Environment,
): Promise<readonly Finding[]> {
  const warnings = await warningsWithFile(flags, environment)
  return warnings.map((message) => ({ check: 'settings', level: 'warn', message }))
}

async function warningsWithFile(
  flags: readonly Flag[],
  environment: Environment,
): Promise<readonly string[]> {
  try {
    const bytes = await readFile(SETTINGS_PATH).catch(ignoreErrno('ENOENT', 'EACCES'))
    if (bytes?.includes(0) !== true) return ignoredSettings(flags, environment, bytes?.toString())
    const problem = `systemd ignores ${SETTINGS_PATH}; save it as UTF-8 instead of UTF-16`
    return [problem, ...ignoredSettings(flags, environment)]
  } catch (error) {
    const problem = `cannot read ${SETTINGS_PATH}: ${errorText(error)}`
    return [problem, ...ignoredSettings(flags, environment)]
  }
}
