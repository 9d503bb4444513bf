/** Finds settings that have no effect. The warnings never contain a value, which may be secret. */
import { LAUNCHED_VARIABLE, ON_TRIAL_VARIABLE } from '../host/launch-variables.ts'
import { invalidArgument } from '../base/errors.ts'
import { variableName } from '../base/setting-variables.ts'
import { findClosest } from '../base/suggestions.ts'
import { SETTINGS_PATH } from './install/paths.ts'
import { parseSettings, repairSettings, type Settings } from './install/settings-file.ts'

const PREFIX = 'SKEIN_'

/** The variables of the client and the launcher. */
const OTHER_VARIABLES = new Set([
  ...['host', 'context', 'docker', 'trust-dir', 'trust-passphrase'].map(variableName),
  LAUNCHED_VARIABLE,
  ON_TRIAL_VARIABLE,
])

/**
 * Scripts have `SKEIN_` variables of their own, so one in the environment counts only if it
 * resembles a setting. In the settings file, every unknown one counts.
 * @param settingsText the content of the settings file, if it applies
 */
export function ignoredSettings(
  flags: readonly { readonly name: string }[],
  environment: Readonly<Record<string, string | undefined>>,
  settingsText = '',
): readonly string[] {
  const known = flags.map(({ name }) => variableName(name))
  const effective = parseSettings(settingsText)
  const written = parseSettings(repairSettings(settingsText))
  return Object.entries({ ...environment, ...written }).flatMap(([name, value = '']) => {
    const isInFile = Object.hasOwn(written, name)
    if (isInFile && effective[name] !== value) {
      const advice = 'save the file as UTF-8 without a byte order mark, and without "export"'
      return `systemd ignores the line that sets ${name} in ${SETTINGS_PATH}; ${advice}`
    }
    if (value === '' || known.includes(name) || OTHER_VARIABLES.has(name)) return []
    const meant = nearestVariable(name, known)
    if (meant === undefined && !(isInFile && name.startsWith(PREFIX))) return []
    const advice = meant === undefined ? 'see: skein daemon --help' : `did you mean ${meant}?`
    return `${name} is not a setting of the daemon, and is ignored; ${advice}`
  })
}

/**
 * Returns a warning for each variable that starts to apply when the file is repaired.
 * @param changes the variables that the user sets explicitly
 * @throws INVALID_ARGUMENT if the node would start with another data directory
 */
export function activatedSettings(settingsText: string, changes: Settings): readonly string[] {
  const effective = parseSettings(settingsText)
  const names = Object.entries(parseSettings(repairSettings(settingsText)))
    .filter(([name, value]) => effective[name] !== value && !Object.hasOwn(changes, name))
    .map(([name]) => name)
  const ignored = `in ${SETTINGS_PATH}, systemd has ignored the line that sets`
  const dataDirectory = variableName('data-dir')
  if (names.includes(dataDirectory)) {
    const advice = 'delete that line, or choose the directory with --data-dir'
    throw invalidArgument(`${ignored} ${dataDirectory}, so the data may be elsewhere; ${advice}`)
  }
  return names.map((name) => `${ignored} ${name}; it has been repaired, and now applies`)
}

function nearestVariable(name: string, known: readonly string[]): string | undefined {
  const [, prefix = '', rest = ''] = /^([A-Z]{4,6}_)(.+)$/.exec(name.toUpperCase()) ?? []
  const settings = known.map((variable) => variable.slice(PREFIX.length))
  if (settings.includes(rest)) {
    const isSkein = prefix === PREFIX || findClosest(prefix.slice(0, -1), ['SKEIN']) !== undefined
    return isSkein ? PREFIX + rest : undefined
  }
  if (prefix !== PREFIX || rest.startsWith('TEST_')) return undefined
  const nearest = findClosest(rest, settings) ?? settings.find((other) => rest.startsWith(other))
  return nearest === undefined ? undefined : PREFIX + nearest
}
