/** Checkboxes with which the user leaves volumes out of a restore, as `--keep` does. */
interface ChoicesProps {
  readonly names: readonly string[]
  readonly kept: readonly string[]
  readonly onChange: (kept: readonly string[]) => void
}

export function VolumeChoices({ names, kept, onChange }: ChoicesProps) {
  const toggle = (name: string): void =>
    onChange(kept.includes(name) ? kept.filter((each) => each !== name) : [...kept, name])
  return (
    <>
      {names.map((name) => (
        <label key={name} class="row deploy-prune">
          <input type="checkbox" checked={!kept.includes(name)} onChange={() => toggle(name)} />
          Include the volume {name}
        </label>
      ))}
    </>
  )
}
