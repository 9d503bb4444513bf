/** Where `skein daemon --install` and the Debian package put their files. */

export const SETTINGS_PATH = '/etc/default/skein'

export const LOCAL_PATHS = {
  executable: '/usr/local/bin/skein',
  launcher: '/usr/local/libexec/skein-launcher',
  unit: '/etc/systemd/system/skein.service',
} as const

export const PACKAGE_PATHS = {
  executable: '/usr/bin/skein',
  launcher: '/usr/libexec/skein-launcher',
  unit: '/usr/lib/systemd/system/skein.service',
} as const

/** The files that `--install` may create or replace. */
export const INSTALLED_FILES: readonly string[] = [
  ...Object.values(LOCAL_PATHS),
  PACKAGE_PATHS.executable,
  SETTINGS_PATH,
]
