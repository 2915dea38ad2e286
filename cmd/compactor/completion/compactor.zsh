#compdef compactor
_compactor() {
  local -a candidates
  candidates=("${(@f)$("${words[1]}" __complete "${(@Q)words[2,CURRENT]}" 2>/dev/null)}")
  candidates=("${(@)candidates:#}")
  if (( $#candidates )); then compadd -- "${candidates[@]}"; else _files; fi
}
# When zsh loads this file from fpath, it expects the first completion too.
if [[ ${funcstack[1]} == _compactor ]]; then _compactor "$@"; else compdef _compactor compactor; fi
