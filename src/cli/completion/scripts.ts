/**
 * Completion scripts for the shells. They call `essaim __complete` with the words up to the cursor, and show its
 * output.
 */

const BASH = String.raw`# Completion of essaim for bash. For this shell: source <(essaim completion bash)
# Permanently: essaim completion bash >/etc/bash_completion.d/essaim
_essaim() {
  local -a words
  local line text=${'$'}{COMP_LINE:0:COMP_POINT} directive=0 program=essaim
  # bash splits words at = and :, but names may contain both.
  read -ra words <<<"$text"
  [[ $text == *[[:space:]] ]] && words+=('')
  local current=${'$'}{words[${'$'}{#words[@]}-1]}
  local before=${'$'}{current%"${'$'}{current##*[=:]}"}
  [[ $(type -t "${'$'}{words[0]}") == file ]] && program=${'$'}{words[0]}
  COMPREPLY=()
  while IFS= read -r line; do
    if [[ $line == :* ]]; then
      directive=${'$'}{line#:}
    else
      line=${'$'}{line%%$'\t'*}
      COMPREPLY+=("${'$'}{line#"$before"}")
    fi
  done < <("$program" __complete "${'$'}{words[@]:1}" 2>/dev/null)
  ((directive & 2)) && compopt -o nospace
  ((directive & 4)) || compopt -o default
}
complete -F _essaim essaim
`

const ZSH = String.raw`#compdef essaim
# Completion of essaim for zsh. For this shell: source <(essaim completion zsh)
# Permanently: essaim completion zsh >/usr/local/share/zsh/site-functions/_essaim
_essaim() {
  local -a found space
  local line word directive=0
  for line in "${'$'}{(@f)$(essaim __complete "${'$'}{(@Q)words[2,CURRENT-1]}" "${'$'}{(Q)PREFIX}" 2>/dev/null)}"; do
    if [[ $line == :* ]]; then
      directive=${'$'}{line#:}
    elif [[ -n $line ]]; then
      word=${'$'}{line%%$'\t'*}
      word=${'$'}{word//:/\\:}
      [[ $line == *$'\t'* ]] && word+=:${'$'}{line#*$'\t'}
      found+=("$word")
    fi
  done
  ((directive & 2)) && space=(-S '')
  if (($#found)); then
    _describe -V essaim found $space
  elif ((! (directive & 4))); then
    _files
  fi
}
if [[ $funcstack[1] == _essaim ]]; then _essaim "$@"; else compdef _essaim essaim; fi
`

const FISH = String.raw`# Completion of essaim for fish. For this shell: essaim completion fish | source
# Permanently: essaim completion fish >~/.config/fish/completions/essaim.fish
function __essaim_complete
    set -l words (commandline -opc)
    set -e words[1]
    set -l current (commandline -ct)
    set -l found (essaim __complete $words "$current" 2>/dev/null)
    set -l directive (string replace : '' -- $found[-1])
    set -e found[-1]
    if set -q found[1]
        printf '%s\n' $found
    else if test "$directive" = 0
        __fish_complete_path "$current"
    end
end
complete -c essaim -f -a '(__essaim_complete)'
`

export const SCRIPTS = { bash: BASH, zsh: ZSH, fish: FISH } as const
