#!/bin/sh
# Fails if the tag's release is immutable, because GitHub would reject the packages after the image was pushed.
set -eu

immutable=$(gh api --paginate "repos/$GITHUB_REPOSITORY/releases" \
  --jq '.[] | select(.tag_name == env.GITHUB_REF_NAME and .immutable) | .html_url')

if [ -n "$immutable" ]; then
  echo "::error::$immutable is published and immutable, so it accepts no packages." \
    "Release the next version by pushing its tag, and let this workflow publish it."
  exit 1
fi
