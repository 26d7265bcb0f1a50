# Functions that install other people's programs for the checks connect and address. They run in the folder $build.

install_uv() {
  "$root/.venv/bin/python" -m pip install --quiet --upgrade --target uv uv
}

# install_python FOLDER PYTHON PACKAGE...
install_python() {
  local folder=$1 python=$2
  shift 2
  uv/bin/uv venv --quiet --clear --python "$python" "$folder"
  uv/bin/uv pip install --quiet --python "$folder/bin/python" "$@"
}

find_new_python() {
  command -v python3.14 && return
  "$root/packaging/scripts/require" micromamba: || return
  micromamba create --quiet --yes --prefix "$build/python3.14" --channel conda-forge python=3.14 >&2
  echo "$build/python3.14/bin/python"
}

# install_home_assistant PACKAGE...: the packages are those that its integrations would install at their first start.
install_home_assistant() {
  local python
  python=$(find_new_python)
  install_python hass "$python" homeassistant==2026.12.2 home-assistant-frontend==20261125.5 "$@"
}
