"""A good version 2 of contacts.py, which adds the new column beside the old one, and writes both.

It still reads `name`, because version 1 updates only that column. Once no replica can go back to version 1, a later
release copies the remaining names and reads `full_name`. The old column goes last.
"""

import sys

import contacts

MIGRATION = "ALTER TABLE contacts ADD COLUMN full_name TEXT"

STATEMENTS = contacts.STATEMENTS | {
    "POST": "INSERT INTO contacts (name, full_name, city) VALUES (:name, :name, :city)",
    "PUT": "UPDATE contacts SET name = :name, full_name = :name, city = :city WHERE id = :id",
}

if __name__ == "__main__":
    if "--migrate" in sys.argv:
        contacts.migrate(MIGRATION)
    else:
        contacts.serve(STATEMENTS)
