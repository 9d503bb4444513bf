/** The AppArmor profile and SELinux labels that a runtime's containers have by default. */
export interface Confinement {
  readonly appArmorProfile?: string | undefined
  readonly labels?: { readonly process: string; readonly files: string } | undefined
}
