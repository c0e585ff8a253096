"""A bad version 2 of contacts.py, whose migration renames the column.

Its own tests would pass, because it works with the new schema. But version 1 keeps serving until the last replica has
been replaced, and serves again after a rollback, and it needs the old name.
"""

import sys

import contacts

MIGRATION = "ALTER TABLE contacts RENAME COLUMN name TO full_name"  # BUG: version 1 still uses `name`.

STATEMENTS = contacts.STATEMENTS | {
    "POST": "INSERT INTO contacts (full_name, city) VALUES (:name, :city)",
    "GET": "SELECT id, full_name AS name, city FROM contacts WHERE id = :id",
    "PUT": "UPDATE contacts SET full_name = :name, city = :city WHERE id = :id",
}

if __name__ == "__main__":
    if "--migrate" in sys.argv:
        contacts.migrate(MIGRATION)
    else:
        contacts.serve(STATEMENTS)
