# Finds and sets up earlier releases. A check sources this in the root of the repository.

# The releases without a tag: 0.10.0, 0.9.0, 0.8.0, 0.7.0, 0.6.0, 0.5.0, 0.4.0, 0.3.0, 0.2.0, and two of 0.1.0.
untagged=(
  6cce163314ca 2ad77cd0803d ae32dc04f7e3 b0a9ced17f43 5270f800d42d 51028cbba7bf 71988915cdba 9efb865115e7
  3fe48d64ec62 eee7bdab3be4 364952fac84a
)

# Prints the commit of each release that git has.
list_releases() {
  local release
  for release in "${untagged[@]}" $(git tag --list 'v*' --no-contains HEAD); do
    git rev-parse --quiet --verify "$release^{commit}" || echo "check ${0##*/}: git does not have the release $release" >&2
  done | awk '!seen[$0]++'
}

# set_up_commit COMMIT TREE: checks the commit out into the new directory TREE, and runs its script/setup.
set_up_commit() {
  git clone --quiet --shared --no-checkout . "$2"
  git -C "$2" checkout --quiet --detach "$1"
  echo "setting up ${1:0:8}"
  (cd "$2" && script/setup >"$2.log" 2>&1) || { tail -20 "$2.log"; exit 1; }
}
